"""What has changed in a cluster since it was last told: who leads and acts, and what is wrong. Pure.

What was told is kept beside the journal and compared with what is so now. So each change is told once, whichever
controller acts, also one that came while none did. A change waits until its cause can be known. What is unknown now is
no change.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from ovenbird.model.cluster import Database
from ovenbird.model.facts import NO_FACTS, HostFacts, NorthdState, RepairReport

CONTROLLER = "controller"
NORTHD = "northd"
REPORT_TIMEOUT_S = 6.0
"""An agent writes at least every 5 s: one that has not since a change is not heard any more."""
DEBOUNCE_S = 3.0
"""What is wrong is told once it lasts so long, and so is its end: BFD begins by being down, and links flap."""
MAX_PER_KIND = 20
"""Troubles of one kind that are told one by one."""

_FAULT_EVENTS = {
    "host.lost": ("{} is lost: {}", "host.back", "{} is back"),
    "disk.bad": ("the disk of {} is in trouble: {}", "disk.good", "the disk of {} is in order again"),
    "gateway.unfit": ("{} should carry no routers: {}", "gateway.fit", "{} may carry routers again"),
    "gateways.apart": ("{} are apart: {}", "gateways.together", "{} see each other again"),
    "problem.raised": ("{} cannot be realised: {}", "problem.cleared", "{} can be realised again, or is gone"),
}
"""Kind of a trouble -> its text; kind and text of its end."""
HOST_GONE = "host.gone"
"""Ends a trouble whose host was removed instead of recovering."""
LEADER_CHANGED = "database.leader"
_KINDS = {CONTROLLER: "controller.acting", NORTHD: "northd.active"}
_ROLE_TEXTS = {CONTROLLER: "acts as controller", NORTHD: "has the active ovn-northd"}


@dataclass(frozen=True, slots=True)
class Holder:
    """Who has a task of which there is one."""

    host: str
    number: int = 0
    """Term or epoch: grows each time that the task is given anew."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StateChange:
    """One change, in words."""

    kind: str
    subject: str
    text: str


@dataclass(frozen=True, slots=True)
class HostView:
    """What is known of a host."""

    facts: HostFacts = NO_FACTS
    silent_s: float | None = None
    """Since its agent's last sign; None: not known."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReportedState:
    """The state that changes are told of."""

    holders: Mapping[str, Holder] = field(default_factory=dict)
    """By task: a database, ovn-northd, the controller. Those of whom nothing is known are absent."""
    troubles: Mapping[tuple[str, str], str] = field(default_factory=dict)
    """(kind, what it is about) -> why."""
    written: int = 0
    """How often changes were told."""
    repairs: Mapping[str, int] = field(default_factory=dict)
    """Host -> the latest repair of its agent that was told (`RepairReport.at_ms`)."""
    members: frozenset[str] | None = None
    """The cluster's hosts, if known; not stored."""

    def to_text(self) -> str:
        """Return it as it is stored."""
        holders = {task: [holder.host, holder.number] for task, holder in sorted(self.holders.items())}
        troubles, repairs = sorted(map(list, self.troubles)), dict(sorted(self.repairs.items()))
        return json.dumps({"holders": holders, "troubles": troubles, "written": self.written, "repairs": repairs})


def read_reported_state(text: str) -> ReportedState:
    """Return what was told; nothing where that cannot be read."""
    try:
        told: Any = json.loads(text)
        return ReportedState(
            holders={str(task): Holder(str(host), int(number)) for task, (host, number) in told["holders"].items()},
            troubles={(str(kind), str(subject)): "" for kind, subject in told["troubles"]},
            written=int(told["written"]),
            repairs={str(host): int(at_ms) for host, at_ms in told.get("repairs", {}).items()},
        )
    except (ValueError, TypeError, KeyError, AttributeError):
        return ReportedState()


def unreported_repairs(told: Mapping[str, int], hosts: Mapping[str, HostView]) -> dict[str, tuple[RepairReport, ...]]:
    """Return what agents have put right since; of a host whose clock was set back, all that it has is new."""
    found = {}
    for name, host in sorted(hosts.items()):
        repairs = host.facts.repairs
        known = [number for number, each in enumerate(repairs, start=1) if each.at_ms == told.get(name)]
        if new := repairs[known[0] if known else 0 :]:
            found[name] = new
    return found


def holders_of(hosts: Mapping[str, HostView]) -> dict[str, Holder]:
    """Return who leads each database and has the active ovn-northd, by what the hosts' agents say."""
    found = {}
    for database in Database:
        reports = {name: host.facts.databases.get(database.short) for name, host in hosts.items()}
        # Who is dead goes on saying that it leads, but in an older term.
        leaders = [(one.term or 0, name) for name, one in reports.items() if one is not None and one.is_leader]
        if leaders:
            term, name = max(leaders)
            found[database.short] = Holder(name, term)
    active = [
        name
        for name, host in hosts.items()
        if host.facts.northd_state is NorthdState.ACTIVE and _has_recent_report(host)
    ]
    if len(active) == 1:
        found[NORTHD] = Holder(active[0])
    return found


def limit_per_kind(troubles: Iterable[tuple[tuple[str, str], str]]) -> dict[tuple[str, str], str]:
    """Return troubles, of each kind the first few."""
    found: dict[tuple[str, str], str] = {}
    counts: dict[str, int] = {}
    for (kind, subject), why in sorted(troubles):
        counts[kind] = counts.get(kind, 0) + 1
        if counts[kind] <= MAX_PER_KIND:
            found[kind, subject] = why
    return found


def changes(
    told: ReportedState,
    now: ReportedState,
    hosts: Mapping[str, HostView],
    since_s: Mapping[object, float],
    now_s: float,
) -> tuple[tuple[StateChange, ...], ReportedState, dict[object, float]]:
    """Return what is to be told, what is told then, and since when each difference that has to wait has been seen.

    `since_s` is that of the look before; `now_s` is monotonic.
    """
    holders, troubles = dict(told.holders), dict(told.troubles)
    found: list[StateChange] = []
    waiting: dict[object, float] = {}
    for task, holder in now.holders.items():
        before = told.holders.get(task)
        if before == holder or (before is not None and holder.number < before.number):
            continue
        seen_s = since_s.get((task, holder), now_s)
        why = _role_change_cause(task, before, holder, hosts, now_s - seen_s) if before is not None else ""
        if why is None:
            waiting[task, holder] = seen_s
            continue
        holders[task] = holder
        found.append(_role_change(task, holder, why))
    for trouble in sorted(told.troubles.keys() ^ now.troubles.keys()):
        seen_s = since_s.get(trouble, now_s)
        if now_s - seen_s < DEBOUNCE_S:
            waiting[trouble] = seen_s
        elif trouble in troubles:
            del troubles[trouble]
            found += _resolution(*trouble, now.members)
        else:
            (kind, subject), why = trouble, now.troubles[trouble]
            troubles[trouble] = why
            found.append(StateChange(kind=kind, subject=subject, text=_FAULT_EVENTS[kind][0].format(subject, why)))
    latest = {name: new[-1].at_ms for name, new in unreported_repairs(told.repairs, hosts).items()}
    repairs = {name: at_ms for name, at_ms in {**told.repairs, **latest}.items() if name in hosts}
    known = ReportedState(holders=holders, troubles=troubles, written=told.written + 1, repairs=repairs)
    return tuple(found), known, waiting


def _role_change(task: str, holder: Holder, why: str) -> StateChange:
    does = _ROLE_TEXTS.get(task, f"leads {task}, term {holder.number}")
    return StateChange(
        kind=_KINDS.get(task, LEADER_CHANGED), subject=task, text=f"{holder.host} {does}{why and f': {why}'}"
    )


def _hosts_of(kind: str, subject: str) -> list[str]:
    """Return the hosts that a trouble is about: its subject is `g1`, `g1 (ext)` or `g1 and g2`."""
    return [] if kind == "problem.raised" else subject.partition(" (")[0].split(" and ")


def _resolution(kind: str, subject: str, members: frozenset[str] | None) -> Iterator[StateChange]:
    if kind not in _FAULT_EVENTS:  # a newer version may have reported others
        return
    if members is not None and (removed := [host for host in _hosts_of(kind, subject) if host not in members]):
        text = f"{kind} no longer applies to {subject}: {' and '.join(removed)} left the cluster"
        yield StateChange(kind=HOST_GONE, subject=subject, text=text)
    else:
        _, kind, text = _FAULT_EVENTS[kind]
        yield StateChange(kind=kind, subject=subject, text=text.format(subject))


def _role_change_cause(
    task: str, before: Holder, holder: Holder, hosts: Mapping[str, HostView], seen_for_s: float
) -> str | None:
    """Return why a task has changed hands, as far as that shows; None while more may be heard of it."""
    name = before.host
    if name == holder.host:
        return "it had lost that for a moment, or was started anew"
    host = hosts.get(name)
    if host is None:
        return f"{name} is no part of the cluster any more"
    if host.facts.leaving:
        return f"{name} is being switched off"
    if host.silent_s is None or host.silent_s > max(REPORT_TIMEOUT_S, seen_for_s):
        return f"{name} is not heard any more"
    if host.silent_s >= seen_for_s:
        return None  # it has said nothing since
    if task == NORTHD:
        return f"that of {name} is {host.facts.northd_state.value}"
    report = host.facts.databases.get(task)
    if task != CONTROLLER and (report is None or report.term is None):
        return f"the server of {name} does not answer"
    return f"{name} lives, and has handed it on or did not answer in time"


def _has_recent_report(host: HostView) -> bool:
    return host.silent_s is not None and host.silent_s <= REPORT_TIMEOUT_S
