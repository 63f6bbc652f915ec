"""Keeps a BFD session that has only just been created from counting as evidence against its peer. Pure.

ovn-controller creates a session when a gateway joins a group, and it is down for a second or two. Without this rule, a
gateway would look dead each time that it is given a router, and lose the router again.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from ovenbird.model.reports.facts import BfdReport
from ovenbird.plan.gateways.snapshot import Report, Reports

HANDSHAKE_S = 3.0
"""A session that is down sends once a second, and needs three packets to come up (RFC 5880)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NewSessions:
    """The sessions that each host has last reported."""

    reported: Mapping[str, tuple[BfdReport, ...]] = field(default_factory=dict)
    created_s: Mapping[str, Mapping[str, float]] = field(default_factory=dict)
    """Host -> the peers whose session is new and has not been up yet, each with the time of its first report."""


def observe(before: NewSessions, reports: Reports, now_s: float) -> tuple[NewSessions, Reports]:
    """Return the next state, and the reports with an unknown state for each new session."""
    created_s = {}
    for host, report in reports.items():
        # In a host's first report, a session that is down may have been so for hours.
        earlier = before.reported.get(host, report.facts.bfd)
        if earlier is report.facts.bfd and host not in before.created_s:
            continue
        if new := _new_sessions(earlier, report, before.created_s.get(host, {}), now_s):
            created_s[host] = new
    state = NewSessions(reported={host: report.facts.bfd for host, report in reports.items()}, created_s=created_s)
    unknown = {host: _with_unknown(reports[host], peers) for host, peers in created_s.items()}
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


def _with_unknown(report: Report, peers: Mapping[str, float]) -> Report:
    sessions = tuple(
        BfdReport(chassis=session.chassis) if session.chassis in peers else session for session in report.facts.bfd
    )
    return replace(report, facts=replace(report.facts, bfd=sessions))
