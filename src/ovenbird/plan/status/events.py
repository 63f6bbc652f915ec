"""Turns state changes into events: new leaders and active instances, and faults that begin or end. Pure.

The last reported state is stored next to the event log and compared with the current state. So each change is reported
exactly once, whichever controller is active, even if it happened while none was. A change is held back until its cause
can be determined. A value that is currently unknown is not a change.
"""

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from ovenbird.model.cluster import Database
from ovenbird.model.reports.facts import NO_FACTS, HostFacts, NorthdState, RepairReport
from ovenbird.model.reports.heartbeat import HEARTBEAT_DUE_S, is_reporting

CONTROLLER = "controller"
NORTHD = "northd"
DEBOUNCE_S = 3.0
"""A fault, or its end, is reported only after it has lasted this long: new BFD sessions start down, and links flap."""
MAX_PER_KIND = 20
"""Faults of one kind that are reported individually."""

_FAULT_EVENTS = {
    "host.lost": ("{} is unreachable: {}", "host.back", "{} is reachable again"),
    "disk.bad": ("the database disk on {} has a problem: {}", "disk.good", "the database disk on {} has recovered"),
    "gateway.unfit": ("gateway {} is unhealthy: {}", "gateway.fit", "gateway {} is healthy again"),
    "gateways.apart": ("gateways {} have lost contact: {}", "gateways.together", "gateways {} are in contact again"),
    "problem.raised": ("{} cannot be realised: {}", "problem.cleared", "{} can be realised again, or was deleted"),
}
"""Event kind of a fault -> its text, and the kind and text of the event that ends it."""
HOST_GONE = "host.gone"
"""Ends a fault whose host was removed instead of recovering."""
LEADER_CHANGED = "database.leader"
_KINDS = {CONTROLLER: "controller.acting", NORTHD: "northd.active"}
_ROLE_TEXTS = {CONTROLLER: "is the active controller", NORTHD: "has the active ovn-northd"}


@dataclass(frozen=True, slots=True)
class Holder:
    """The host that holds a singleton role."""

    host: str
    number: int = 0
    """The term or epoch, which increases each time that the role is assigned."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StateChange:
    """One event."""

    kind: str
    subject: str
    text: str


@dataclass(frozen=True, slots=True)
class HostView:
    """The known state of a host."""

    facts: HostFacts = NO_FACTS
    silent_s: float | None = None
    """Time since its agent's last heartbeat; None: unknown."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReportedState:
    """The state whose changes are reported as events."""

    holders: Mapping[str, Holder] = field(default_factory=dict)
    """By role: a database's leader, ovn-northd or the controller. Roles with an unknown holder are absent."""
    troubles: Mapping[tuple[str, str], str] = field(default_factory=dict)
    """(kind, subject) -> cause."""
    began_ms: Mapping[tuple[str, str], int] = field(default_factory=dict)
    """When each fault was first seen, in Unix milliseconds. Older versions did not store it."""
    written: int = 0
    """How many times the state has been stored."""
    repairs: Mapping[str, int] = field(default_factory=dict)
    """Host -> the latest of its agent's repairs that was reported (`RepairReport.at_ms`)."""
    members: frozenset[str] | None = None
    """The cluster's hosts, if known; not stored."""

    def to_text(self) -> str:
        """Return the state in its stored form."""
        holders = {task: [holder.host, holder.number] for task, holder in sorted(self.holders.items())}
        troubles, repairs = sorted(map(list, self.troubles)), dict(sorted(self.repairs.items()))
        began = [[*trouble, at_ms] for trouble, at_ms in sorted(self.began_ms.items())]
        stored = {"holders": holders, "troubles": troubles, "written": self.written, "repairs": repairs}
        return json.dumps(stored | {"began_ms": began})


def read_reported_state(text: str) -> ReportedState:
    """Parse the stored state; return an empty one if it is invalid."""
    try:
        stored: Any = json.loads(text)
        return ReportedState(
            holders={str(task): Holder(str(host), int(number)) for task, (host, number) in stored["holders"].items()},
            troubles={(str(kind), str(subject)): "" for kind, subject in stored["troubles"]},
            began_ms={(str(kind), str(subject)): int(at_ms) for kind, subject, at_ms in stored.get("began_ms", ())},
            written=int(stored["written"]),
            repairs={str(host): int(at_ms) for host, at_ms in stored.get("repairs", {}).items()},
        )
    except ValueError, TypeError, KeyError, AttributeError:
        return ReportedState()


def unreported_repairs(
    reported: Mapping[str, int], hosts: Mapping[str, HostView]
) -> dict[str, tuple[RepairReport, ...]]:
    """Return the agents' repairs that have not been reported. If a host's clock was set back, all of them are new."""
    found = {}
    for name, host in sorted(hosts.items()):
        repairs = host.facts.repairs
        known = [number for number, each in enumerate(repairs, start=1) if each.at_ms == reported.get(name)]
        if new := repairs[known[0] if known else 0 :]:
            found[name] = new
    return found


def holders_of(hosts: Mapping[str, HostView]) -> dict[str, Holder]:
    """Return the host of each database's leader and of the active ovn-northd, according to the host reports."""
    found = {}
    for database in Database:
        reports = {name: host.facts.databases.get(database.short) for name, host in hosts.items()}
        # The last report of a failed leader still claims leadership, but for an older term.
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
    """Return the first `MAX_PER_KIND` faults of each kind."""
    found: dict[tuple[str, str], str] = {}
    counts: dict[str, int] = {}
    for (kind, subject), why in sorted(troubles):
        counts[kind] = counts.get(kind, 0) + 1
        if counts[kind] <= MAX_PER_KIND:
            found[kind, subject] = why
    return found


def changes(
    reported: ReportedState,
    now: ReportedState,
    hosts: Mapping[str, HostView],
    since_s: Mapping[object, float],
    now_s: float,
    *,
    now_ms: int | None = None,
) -> tuple[tuple[StateChange, ...], ReportedState, dict[object, float]]:
    """Return the events to log, the new reported state, and when each pending change was first seen.

    `since_s` is the third result of the previous call. `now_s` is monotonic, and `now_ms` is the Unix time.
    """
    holders, troubles, began_ms = dict(reported.holders), dict(reported.troubles), dict(reported.began_ms)
    found: list[StateChange] = []
    waiting: dict[object, float] = {}
    for task, holder in now.holders.items():
        before = reported.holders.get(task)
        if before == holder or (before is not None and holder.number < before.number):
            continue
        seen_s = since_s.get((task, holder), now_s)
        why = _role_change_cause(task, before, holder, hosts, now_s - seen_s) if before is not None else ""
        if why is None:
            waiting[task, holder] = seen_s
            continue
        holders[task] = holder
        found.append(_role_change(task, holder, why))
    for trouble in sorted(reported.troubles.keys() ^ now.troubles.keys()):
        seen_s = since_s.get(trouble, now_s)
        seen_ms = now_ms and now_ms - round(1000 * (now_s - seen_s))
        if now_s - seen_s < DEBOUNCE_S:
            waiting[trouble] = seen_s
        elif trouble in troubles:
            del troubles[trouble]
            first_ms = began_ms.pop(trouble, None)
            found += _resolution(*trouble, now.members, (seen_ms - first_ms) / 1000 if seen_ms and first_ms else 0)
        else:
            (kind, subject), why = trouble, now.troubles[trouble]
            troubles[trouble] = why
            began_ms |= {trouble: seen_ms} if seen_ms else {}
            found.append(StateChange(kind=kind, subject=subject, text=_FAULT_EVENTS[kind][0].format(subject, why)))
    latest = {name: new[-1].at_ms for name, new in unreported_repairs(reported.repairs, hosts).items()}
    repairs = {name: at_ms for name, at_ms in {**reported.repairs, **latest}.items() if name in hosts}
    known = ReportedState(
        holders=holders, troubles=troubles, began_ms=began_ms, written=reported.written + 1, repairs=repairs
    )
    return tuple(found), known, waiting


def _role_change(task: str, holder: Holder, why: str) -> StateChange:
    does = _ROLE_TEXTS.get(task, f"is the leader of {task}, term {holder.number}")
    return StateChange(
        kind=_KINDS.get(task, LEADER_CHANGED), subject=task, text=f"{holder.host} {does}{why and f': {why}'}"
    )


def _hosts_of(kind: str, subject: str) -> list[str]:
    """Return the hosts that a fault concerns. Its subject is `g1`, `g1 (ext)` or `g1 and g2`."""
    return [] if kind == "problem.raised" else subject.partition(" (")[0].split(" and ")


def _resolution(kind: str, subject: str, members: frozenset[str] | None, lasted_s: float) -> Iterator[StateChange]:
    if kind not in _FAULT_EVENTS:  # a newer version may have reported others
        return
    if members is not None and (removed := [host for host in _hosts_of(kind, subject) if host not in members]):
        text = f"{kind} no longer applies to {subject}: {' and '.join(removed)} left the cluster"
        yield StateChange(kind=HOST_GONE, subject=subject, text=text)
    else:
        _, kind, text = _FAULT_EVENTS[kind]
        after = f", after {duration(lasted_s)}" if lasted_s > 0 else ""
        yield StateChange(kind=kind, subject=subject, text=text.format(subject) + after)


def duration(seconds: float) -> str:
    """Return a duration such as "1 min 52 s"."""
    minutes, rest = divmod(round(seconds), 60)
    if minutes >= 60:
        return f"{minutes // 60} h {minutes % 60} min"
    return f"{minutes} min {rest} s" if minutes else f"{rest} s"


def _role_change_cause(
    task: str, before: Holder, holder: Holder, hosts: Mapping[str, HostView], seen_for_s: float
) -> str | None:
    """Return why a role has moved, as far as the reports show; None while waiting for more evidence."""
    name = before.host
    if name == holder.host:
        return "it had lost the role, or was restarted"
    host = hosts.get(name)
    if host is None:
        return f"{name} was removed from the cluster"
    if host.facts.leaving:
        return f"{name} is shutting down"
    if host.silent_s is None or host.silent_s > max(HEARTBEAT_DUE_S, seen_for_s):
        return f"{name} has stopped reporting"
    if host.silent_s >= seen_for_s:
        return None  # it has not reported since the change
    if task == NORTHD:
        return f"ovn-northd on {name} is {host.facts.northd_state.value}"
    report = host.facts.databases.get(task)
    if task != CONTROLLER and (report is None or report.term is None):
        return f"the database server on {name} is not responding"
    return f"{name} is up, and either transferred the role or did not respond in time"


def _has_recent_report(host: HostView) -> bool:
    return is_reporting(host.silent_s, HEARTBEAT_DUE_S)
