"""The invariants of a run. Each is a small pure function of the run record.

Missing evidence is not a pass: `unproven` returns the invariants for which a record has no data, and such a run is
invalid. This module must not read a clock or a file, or depend on which drill ran.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from ovenbird_lab.drill.judge import workloads
from ovenbird_lab.drill.judge.workloads import Violations
from ovenbird_lab.drill.record.arp import overlaps
from ovenbird_lab.drill.record.databases import evidence_check
from ovenbird_lab.drill.record.outage import NS_PER_MS
from ovenbird_lab.drill.record.record import (
    EPOCH_CHANGED,
    FORBIDDEN_TRIED,
    LOG_LINE,
    OBSERVER_FAILED,
    ROLE_CHANGED,
    ROUTERS_COUNTED,
    Event,
    RunRecord,
)
from ovenbird_lab.drill.record.streams import between_workloads, lost_packets

ARP_OVERLAP_MS = 3500.0
"""How long two gateways may answer ARP for the same address.

In a planned move, the old gateway answers until the new one has taken over and the sending hosts have switched. This
usually takes half a second, and at most the agents' timeout on a busy machine
(`ovenbird.host.gateways.forwarding.planned_move`). A longer overlap means that both gateways consider themselves
active.
"""
ISOLATED_LOSS_RATIO = 0.001
"""Tolerated ratio of isolated lost packets. Two consecutive losses count as an outage.

The noop drill shows this much loss on a busy machine, where a socket's queue overflows while its process waits for a
CPU.
"""
EAST_WEST = "east-west-lossless"
BACKED_UP = "no-lost-backup"
RULES = "rules-in-force"
HEALTHY_MEANS_TRAFFIC = "healthy-means-traffic"


@dataclass(frozen=True, slots=True, kw_only=True)
class Violation:
    """A violation of an invariant."""

    invariant: str
    at_ns: int
    """When the violation was first observed, in Unix nanoseconds."""
    what: str
    evidence: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Invariant:
    """One invariant and its check."""

    name: str
    what: str
    check: Callable[[RunRecord], Violations]
    has_evidence: Callable[[RunRecord], bool]
    """Whether the record contains the data needed to detect a violation."""
    always: bool = True
    """If False, the invariant is checked only in drills that list it."""


def check(record: RunRecord, names: Sequence[str] | None = None) -> tuple[Violation, ...]:
    """Return all violations of the named invariants (default: `ALWAYS`), earliest first."""
    found = [
        Violation(invariant=name, at_ns=at_ns, what=what, evidence=evidence)
        for name in (ALWAYS if names is None else names)
        for at_ns, what, evidence in INVARIANTS[name].check(record)
    ]
    return tuple(sorted(found, key=lambda violation: violation.at_ns))


def unproven(record: RunRecord, names: Sequence[str] | None = None) -> tuple[str, ...]:
    """Return the named invariants (default: `ALWAYS`) for which the record has no evidence."""
    chosen = ALWAYS if names is None else names
    return tuple(name for name in chosen if not INVARIANTS[name].has_evidence(record))


def _events(record: RunRecord, *kinds: str) -> list[Event]:
    return sorted((event for event in record.timeline if event.kind in kinds), key=lambda event: event.at_ns)


# Raft.


def _one_leader_per_term(record: RunRecord) -> Violations:
    # A recovery creates a new cluster, whose terms restart.
    leaders: dict[tuple[str, str, int], tuple[str, str]] = {}
    for event in _events(record, ROLE_CHANGED):
        data = event.data
        if data["role"] != "leader" or not data.get("term"):
            continue
        term = (str(data["database"]), str(data.get("cid", "")), int(data["term"]))
        known = leaders.setdefault(term, (str(data.get("sid", "")), str(data["node"])))
        if known != (str(data.get("sid", "")), str(data["node"])):
            yield (
                event.at_ns,
                f"{term[0]}: {known[1]} and {data['node']} were both leader in term {term[2]}",
                f"server ids {known[0]} and {data.get('sid', '')}",
            )


def _members_equal(record: RunRecord) -> Violations:
    for database, members in record.final.members.items():
        for node, member in members.items():
            if member.get("error"):
                yield (
                    record.meta.ended_ns,
                    f"{database}@{node} could not be queried after healing",
                    str(member["error"]),
                )
        reachable = {node: member for node, member in members.items() if not member.get("error")}
        for key, noun in (("digest", "content"), ("servers", "membership"), ("cid", "cluster id")):
            values = {node: _normalize(member.get(key)) for node, member in reachable.items()}
            if len(set(values.values())) > 1:
                yield record.meta.ended_ns, f"{database}: the members differ in {noun}", _format_groups(values)
        for node, member in reachable.items():
            count = len(member.get("servers", ()))
            if member.get("cid") and count != len(members):  # only Raft has a member list
                yield (
                    record.meta.ended_ns,
                    f"{database}@{node} lists {count} members, but the cluster has {len(members)}",
                    str(member.get("servers")),
                )


# Controller.


def _one_controller(record: RunRecord) -> Violations:
    holders: dict[int, str] = {}
    newest, in_flight = 0, _writes_in_flight(record)
    for event in _events(record, EPOCH_CHANGED):
        epoch, holder = int(event.data["epoch"]), str(event.data["holder"])
        seen = f"seen at {event.data.get('member', 'a member')}"
        if epoch < newest and event not in in_flight:
            yield event.at_ns, f"{holder} wrote to NB under epoch {epoch} after epoch {newest} had started", seen
        known = holders.setdefault(epoch, holder)
        if known != holder:
            yield event.at_ns, f"{known} and {holder} both wrote to NB under epoch {epoch}", seen
        newest = max(newest, epoch)


def _writes_in_flight(record: RunRecord) -> list[Event]:
    """Return the writes that an active-backup server had received before it froze, and shows when it resumes.

    The controller has one transaction open at a time, and the expired lease blocks its reply.
    """
    found, latest = [], None
    roles: dict[str, Mapping[str, Any]] = {}
    frozen_in: dict[str, int | None] = {}
    for event in _events(record, ROLE_CHANGED, EPOCH_CHANGED):
        if event.kind == ROLE_CHANGED:
            before, roles[event.subject] = roles.get(event.subject, {}), event.data
            was_active = before.get("role") == "leader" and not before.get("cid")  # only Raft has a cluster ID
            frozen_in[event.subject] = latest if was_active and event.data["role"] == "unknown" else None
        else:
            latest = int(event.data["epoch"])
            if frozen_in.pop(event.data.get("member", ""), None) == latest:
                found.append(event)
    return found


# Gateways.


def _one_gateway_answers(record: RunRecord) -> Violations:
    limit_ms = ARP_OVERLAP_MS if record.meta.overlap_ms is None else record.meta.overlap_ms
    for overlap in overlaps(record.timeline):
        if overlap.ms > limit_ms:
            yield (
                overlap.start_ns,
                f"{' and '.join(overlap.nodes)} both answered for {overlap.address} for {overlap.ms:.0f} ms",
                f"seen on the external switch; the limit during a failover is {limit_ms:.0f} ms",
            )


def _active_gateway_answers(record: RunRecord) -> Violations:
    active = set(record.final.active.values())
    for address, node in record.final.answers.items():
        if node not in active:
            yield (
                record.meta.ended_ns,
                f"{node} answers ARP for {address}, but the active gateway is {', '.join(sorted(active)) or 'none'}",
                _format_groups(record.final.active),
            )


# Traffic.


def _east_west(record: RunRecord) -> Violations:
    for stream in between_workloads(record):
        lost, window = lost_packets(stream, record)
        in_a_row = any(not one and not other for (_, one), (_, other) in pairwise(window))
        if in_a_row or len(lost) > ISOLATED_LOSS_RATIO * len(window):
            after_ms = (lost[0] - record.fault_ns) / NS_PER_MS
            yield lost[0], f"{stream.name} lost {len(lost)} packets", f"first loss {after_ms:.0f} ms after the fault"
        for at_ns, why in stream.breaks:
            if at_ns < record.meta.ended_ns:  # later breaks are caused by stopping the probes
                yield at_ns, f"{stream.name}: the connection broke", why


def _rules(record: RunRecord) -> Violations:
    for event in _events(record, FORBIDDEN_TRIED):
        if event.data["passed"]:
            yield (
                event.at_ns,
                event.what,
                f"first packet {(event.at_ns - record.fault_ns) / NS_PER_MS:.0f} ms after the fault",
            )


def lost_in_queues(record: RunRecord) -> str:
    """Describe the lab's receive queue drops if they explain all east-west loss; otherwise return ""."""
    streams = between_workloads(record)
    lost = sum(len(lost_packets(stream, record)[0]) for stream in streams)
    broken = any(at_ns < record.meta.ended_ns for stream in streams for at_ns, _why in stream.breaks)
    if broken or lost > sum(record.meta.queue_drops.values()) or not any(_east_west(record)):
        return ""
    return f"the lab's switches dropped packets from full receive queues ({_format_groups(record.meta.queue_drops)})"


# After healing.


def _realised(record: RunRecord) -> Violations:
    if record.final.realised not in ("done", "unknown"):
        yield (
            record.meta.ended_ns,
            f"the desired state is not realised on every chassis (state: {record.final.realised})",
            "",
        )


def _plan_empty(record: RunRecord) -> Violations:
    if record.final.plan_changes:
        yield record.meta.ended_ns, f"a full audit still finds {record.final.plan_changes} changes to make in NB", ""


def _unexpected_errors(record: RunRecord) -> Violations:
    announced = [re.compile(pattern) for pattern in record.meta.announced]
    first: dict[tuple[str, str], Event] = {}
    counts: Counter[tuple[str, str]] = Counter()
    for event in _events(record, LOG_LINE):
        text = f"{event.subject}: {event.data['text']}"
        if any(pattern.search(text) for pattern in announced):
            continue
        alike = (event.subject, re.sub(r"\d+", "#", str(event.data["text"])))
        first.setdefault(alike, event)
        counts[alike] += 1
    for alike, event in first.items():
        times = f" ({counts[alike]} times)" if counts[alike] > 1 else ""
        yield event.at_ns, f"{event.subject} logged at level {event.data['level']}{times}", str(event.data["text"])


def _nothing_left(record: RunRecord) -> Violations:
    for thing in record.final.residue:
        yield record.meta.ended_ns, f"left behind: {thing}", ""


def _normalize(value: Any) -> str:
    return ", ".join(sorted(map(str, value))) if isinstance(value, list | tuple) else str(value)


def _format_groups(values: Mapping[str, Any]) -> str:
    alike: dict[str, list[str]] = defaultdict(list)
    for name, value in values.items():
        alike[str(value)].append(name)
    return "; ".join(f"{', '.join(names)}: {value}" for value, names in alike.items())


def _has_written(record: RunRecord) -> bool:
    return any(write.outcome == "acked" for write in record.writes) and _has_objects(record)


def _has_objects(record: RunRecord) -> bool:
    return record.final.objects is not None and record.final.nb_objects is not None


def _gateways_balanced(record: RunRecord) -> Violations:
    for event in _events(record, ROUTERS_COUNTED):
        counts = sorted(event.data["carries"].values())
        if not counts or counts[-1] - counts[0] > 1:
            yield (
                event.at_ns,
                "the routers are not evenly distributed over the healthy gateways",
                _format_groups(event.data["carries"]),
            )


_ALL = (
    Invariant(
        name="one-leader-per-term",
        what="each database has at most one Raft leader per term",
        check=_one_leader_per_term,
        has_evidence=evidence_check(ROLE_CHANGED, "nb", "sb", "ovenbird"),
    ),
    Invariant(
        name="members-equal",
        what="after healing, all members of a database have the same content, membership and cluster id",
        check=_members_equal,
        has_evidence=lambda record: bool(record.final.members),
    ),
    Invariant(
        name="no-lost-write",
        what="no acknowledged write is missing from the desired state or from NB",
        check=workloads.lost,
        has_evidence=_has_written,
    ),
    Invariant(
        name=BACKED_UP,
        what="no write that was acknowledged before the backup is lost",
        check=workloads.lost_from_backup,
        has_evidence=_has_written,
        always=False,
    ),
    Invariant(
        name="no-doubled-write", what="no write is applied twice", check=workloads.duplicated, has_evidence=_has_objects
    ),
    Invariant(
        name="no-invented-write",
        what="no write is present that was never sent or was refused",
        check=workloads.phantom,
        has_evidence=_has_objects,
    ),
    Invariant(
        name="one-controller",
        what="at most one controller writes to NB: the epoch never decreases, and each epoch has one holder",
        check=_one_controller,
        has_evidence=evidence_check(EPOCH_CHANGED, "nb"),
    ),
    Invariant(
        name="one-gateway-answers",
        what="at most one gateway answers ARP for an address",
        check=_one_gateway_answers,
        has_evidence=evidence_check("arp.answered"),
    ),
    Invariant(
        name="active-gateway-answers",
        what="after healing, the active gateway is the one that answers ARP",
        check=_active_gateway_answers,
        has_evidence=lambda record: bool(record.final.answers),
    ),
    Invariant(
        name=EAST_WEST,
        what="east-west traffic loses no packets when only the control plane fails",
        check=_east_west,
        has_evidence=lambda record: any(stream.name.startswith("east-west") for stream in record.streams),
        always=False,
    ),
    Invariant(
        name=RULES,
        what="no packet that security groups deny gets through",
        check=_rules,
        has_evidence=lambda record: all(event.data["sent"] for event in _events(record, FORBIDDEN_TRIED)),
        always=False,
    ),
    Invariant(
        name=HEALTHY_MEANS_TRAFFIC,
        what=f"no stream is dead for more than {workloads.DEAD_S} s while the status is HEALTHY",
        check=workloads.healthy_while_dead,
        has_evidence=workloads.was_sampled,
    ),
    Invariant(
        name="realised",
        what="after healing, the desired state is realised on every chassis",
        check=_realised,
        has_evidence=lambda record: record.final.realised != "unknown",
    ),
    Invariant(
        name="plan-empty",
        what="after healing, a full audit finds nothing to change",
        check=_plan_empty,
        has_evidence=lambda record: record.final.plan_changes is not None,
    ),
    Invariant(
        name="no-unannounced-error",
        what="no daemon logs an error that the drill does not expect",
        check=_unexpected_errors,
        has_evidence=lambda record: (
            not any(event.kind == OBSERVER_FAILED and event.subject == "hosts" for event in record.timeline)
        ),
    ),
    Invariant(
        name="gateways-level",
        what="the router counts of the healthy gateways differ by at most one",
        check=_gateways_balanced,
        has_evidence=lambda record: bool(_events(record, ROUTERS_COUNTED)),
        always=False,
    ),
    Invariant(
        name="nothing-left",
        what="the drill leaves nothing behind",
        check=_nothing_left,
        has_evidence=lambda record: True,
    ),
)

INVARIANTS: Mapping[str, Invariant] = {invariant.name: invariant for invariant in _ALL}
ALWAYS: tuple[str, ...] = tuple(invariant.name for invariant in _ALL if invariant.always)
"""Names of the invariants that every drill checks."""
