"""Keeps a BFD session that is down for a harmless reason from counting as evidence against its peer. Pure.

ovn-controller creates a session when a gateway joins a group, and it is down for a second or two. Without this module,
a gateway would look dead each time that it is given a router, and lose the router again.

When a switch pauses, all sessions fail, and later return, one at a time. In between, one gateway looks dead while
another looks alive. Stock OVN ends such an outage with each router where it was, and so must the controller.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace

from ovenbird.model.reports.facts import BfdReport
from ovenbird.plan.gateways.bfd_timers import HANDSHAKE_S
from ovenbird.plan.gateways.hysteresis import held_since
from ovenbird.plan.gateways.snapshot import Report, Reports

TOGETHER_S = 2.0
"""Sessions that fail within this time may have one cause."""
RETURN_S = HANDSHAKE_S + 2.0
"""How long after a host's first session the others may return. Its reports may be late too."""
ONSET_INTERVALS = 1.5
"""In a shared outage, all sessions time out within one BFD interval. The rest is for their reports."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Outage:
    """The sessions of one host that have failed recently."""

    failed_s: Mapping[str, float] = field(default_factory=dict)
    is_total: bool = False
    """Whether it has lost all its peers, so that the cause is not one of them."""
    back_since_s: float | None = None
    """Since when one of its sessions has been up again after that."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Sessions:
    """The sessions that each host has last reported."""

    reported: Mapping[str, tuple[BfdReport, ...]] = field(default_factory=dict)
    created_s: Mapping[str, Mapping[str, float]] = field(default_factory=dict)
    """Host -> the peers whose session is new and has not been up yet, each with the time of its first report."""
    outages: Mapping[str, Outage] = field(default_factory=dict)
    doubted: frozenset[str] = frozenset()
    """The hosts that look dead, but possibly only in an outage that others share."""


def observe(before: Sessions, reports: Reports, now_s: float, interval_s: float) -> tuple[Sessions, Reports]:
    """Return the next state, and the reports with an unknown state for each session that may still come up."""
    created_s, outages, returning = {}, {}, {}
    for host, report in reports.items():
        # In a host's first report, a session that is down may have been so for hours.
        earlier, sessions = before.reported.get(host, report.facts.bfd), report.facts.bfd
        if earlier is sessions and host not in before.created_s and host not in before.outages:
            continue
        if new := _new_sessions(earlier, report, before.created_s.get(host, {}), now_s):
            created_s[host] = new
        if outage := _outage(before.outages.get(host, Outage()), earlier, sessions, now_s):
            outages[host] = outage
            # A report that a pause has delayed shows only the first sessions that failed.
            if outage.back_since_s is not None or report.is_late:
                returning[host] = {one.chassis for one in sessions if one.chassis in outage.failed_s and not one.is_up}

    doubted = _just_failed(outages, reports, now_s - ONSET_INTERVALS * interval_s).union(*returning.values())
    reported = {host: report.facts.bfd for host, report in reports.items()}
    state = Sessions(reported=reported, created_s=created_s, outages=outages, doubted=doubted)
    unknown = {
        host: _with_unknown(reports[host], {*created_s.get(host, ()), *returning.get(host, ())})
        for host in {*created_s, *returning}
    }
    return state, {**reports, **unknown} if unknown else reports


def _new_sessions(
    earlier: tuple[BfdReport, ...], report: Report, created_s: Mapping[str, float], now_s: float
) -> dict[str, float]:
    known = {session.chassis for session in earlier}
    new = {}
    for session in report.facts.bfd:
        since_s = created_s.get(session.chassis) if session.chassis in known else now_s
        if not session.is_up and since_s is not None and now_s - since_s < HANDSHAKE_S:
            new[session.chassis] = since_s
    return new


def _outage(before: Outage, earlier: Sequence[BfdReport], sessions: Sequence[BfdReport], now_s: float) -> Outage | None:
    """Return a host's outage. If its reports were cut off too, only the count shows that a session has failed."""
    were_up = {session.chassis: session.flaps for session in earlier if session.is_up}
    failed_s = {peer: at_s for peer, at_s in before.failed_s.items() if before.is_total or now_s - at_s < TOGETHER_S}
    for session in sessions:
        if session.chassis in were_up and (session.is_up is False or session.flaps > were_up[session.chassis]):
            failed_s[session.chassis] = now_s
    up = {session.chassis for session in sessions if session.is_up}
    is_total = before.is_total or (len(failed_s) > 1 and up <= failed_s.keys())
    back_since_s = held_since(before.back_since_s, is_total and bool(up), now_s)
    has_ended = back_since_s is not None and now_s - back_since_s >= RETURN_S
    if has_ended or not failed_s:
        return None
    return Outage(failed_s=failed_s, is_total=is_total, back_since_s=back_since_s)


def _just_failed(outages: Mapping[str, Outage], reports: Reports, since_s: float) -> frozenset[str]:
    """Return the hosts whose sessions have all been down only since this time."""
    recent = {(host, peer) for host, one in outages.items() for peer, at_s in one.failed_s.items() if at_s > since_s}
    if not recent:
        return frozenset()
    down = {(host, one.chassis) for host, report in reports.items() for one in report.facts.bfd if one.is_up is False}
    return frozenset({peer for _, peer in down & recent} - {peer for _, peer in down - recent})


def _with_unknown(report: Report, peers: Collection[str]) -> Report:
    sessions = tuple(
        BfdReport(chassis=session.chassis) if session.chassis in peers else session for session in report.facts.bfd
    )
    return replace(report, facts=replace(report.facts, bfd=sessions))
