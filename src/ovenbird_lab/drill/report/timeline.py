"""Converts a run's events into timeline lanes: database leaders, the active controller, and active gateways.

A lane shows only what was observed; for example, it has no segment while there was no leader. This module must not read
a clock or a file, and does not evaluate the run.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from ovenbird_lab.drill.record.arp import presences
from ovenbird_lab.drill.record.record import (
    ARP_ANSWERED,
    DAEMON_CHANGED,
    EPOCH_CHANGED,
    GATEWAY_CLAIMED,
    LOG_LINE,
    ROLE_CHANGED,
    Event,
    RunRecord,
)

DATABASES = ("nb", "sb", "ovenbird")


@dataclass(frozen=True, slots=True, kw_only=True)
class Segment:
    """A period in which one node held a role."""

    start_ns: int
    end_ns: int
    node: str
    """Determines the color. Several nodes are joined with " + "."""
    label: str
    clash: bool = False
    """Whether several nodes held a role that should be exclusive."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Lane:
    """One row of a plot."""

    title: str
    segments: Sequence[Segment]
    empty: str
    """Tooltip for the parts without a segment."""


@dataclass(frozen=True, slots=True)
class Mark:
    """A point event in a plot."""

    at_ns: int
    kind: str
    """error, gone or started."""
    what: str


def lanes(record: RunRecord) -> list[Lane]:
    """Return every lane that the record has data for, databases first."""
    end_ns = record.meta.ended_ns
    return [*_leaders(record.timeline, end_ns), *_epochs(record.timeline, end_ns), *_gateways(record, end_ns)]


def marks(record: RunRecord) -> list[Mark]:
    """Return the logged errors, daemon exits and daemon starts, in order."""
    found = []
    for event in _events_of_kind(record.timeline, LOG_LINE, DAEMON_CHANGED):
        kind = "error" if event.kind == LOG_LINE else ("started" if event.data.get("pid") else "gone")
        found.append(Mark(event.at_ns, kind, f"{event.subject}: {event.what}"))
    return found


def notable_events(timeline: Iterable[Event]) -> list[Event]:
    """Return the events to show in a report, omitting new revisions within the same epoch."""
    shown, held = [], None
    for event in sorted(timeline, key=lambda event: event.at_ns):
        if event.kind == EPOCH_CHANGED:
            claim = (event.data.get("epoch"), event.data.get("holder"))
            if claim == held:
                continue
            held = claim
        shown.append(event)
    return shown


def _events_of_kind(timeline: Iterable[Event], *kinds: str) -> list[Event]:
    return sorted((event for event in timeline if event.kind in kinds), key=lambda event: event.at_ns)


def _leaders(timeline: Iterable[Event], end_ns: int) -> list[Lane]:
    events: dict[str, list[Event]] = defaultdict(list)
    for event in _events_of_kind(timeline, ROLE_CHANGED):
        events[str(event.data["database"])].append(event)
    names = [*(name for name in DATABASES if name in events), *sorted(set(events) - set(DATABASES))]
    return [
        Lane(
            title=f"{name} leader",
            segments=_segments(_leader_changes(events[name]), end_ns),
            empty="no leader observed",
        )
        for name in names
    ]


def _leader_changes(events: Sequence[Event]) -> list[tuple[int, tuple[str, ...], str]]:
    """Return (at_ns, leader nodes, label) after each role change."""
    leading: dict[str, int | None] = {}
    steps = []
    for event in events:
        node = str(event.data["node"])
        if event.data["role"] == "leader":
            leading[node] = event.data.get("term")
        else:
            leading.pop(node, None)
        nodes = tuple(sorted(leading))
        steps.append((event.at_ns, nodes, " + ".join(f"{node} (term {_or_unknown(leading[node])})" for node in nodes)))
    return steps


def _epochs(timeline: Iterable[Event], end_ns: int) -> list[Lane]:
    events = _events_of_kind(timeline, EPOCH_CHANGED)
    steps = [
        (
            event.at_ns,
            (str(event.data["holder"]),),
            f"{event.data['holder']} (epoch {_or_unknown(event.data.get('epoch'))})",
        )
        for event in events
    ]
    return (
        [Lane(title="controller", segments=_segments(steps, end_ns), empty="no active controller observed")]
        if steps
        else []
    )


def _gateways(record: RunRecord, end_ns: int) -> list[Lane]:
    claims: dict[str, list[tuple[int, tuple[str, ...], str]]] = defaultdict(list)
    for event in _events_of_kind(record.timeline, GATEWAY_CLAIMED):
        chassis = str(event.data.get("chassis") or "")
        claims[event.subject].append((event.at_ns, (chassis,) if chassis else (), chassis))
    claimed = [
        Lane(title=f"binding {port}", segments=_segments(claims[port], end_ns), empty="not bound to a chassis")
        for port in sorted(claims)
    ]
    return [*claimed, *_arp_lanes(record.timeline, end_ns)]


def _arp_lanes(timeline: Iterable[Event], end_ns: int) -> list[Lane]:
    """Return one lane per address and node, so that two nodes that answer at once appear side by side."""
    last = {event.subject: str(event.data["node"]) for event in _events_of_kind(timeline, ARP_ANSWERED)}
    found: dict[tuple[str, str], list[Segment]] = defaultdict(list)
    for one in presences(timeline):
        found[one.address, one.node].append(
            Segment(start_ns=one.start_ns, end_ns=one.end_ns, node=one.node, label=f"{one.node} {one.mac}")
        )
    result = []
    for (address, node), segments in sorted(found.items()):
        if last[address] == node:  # no other node took over, so it answered until the end
            open_one = segments[-1]
            segments[-1] = Segment(start_ns=open_one.start_ns, end_ns=end_ns, node=node, label=open_one.label)
        result.append(Lane(title=f"ARP {address} by {node}", segments=segments, empty="no reply"))
    return result


def _segments(steps: Sequence[tuple[int, tuple[str, ...], str]], end_ns: int) -> list[Segment]:
    """Return the segments between changes, merging consecutive steps with the same label."""
    segments: list[Segment] = []
    for at, (start_ns, nodes, label) in enumerate(steps):
        until_ns = steps[at + 1][0] if at + 1 < len(steps) else max(end_ns, start_ns)
        if not nodes:
            continue
        if segments and segments[-1].label == label and segments[-1].end_ns == start_ns:
            start_ns = segments.pop().start_ns  # noqa: PLW2901 - the merged segment starts earlier
        segments.append(
            Segment(start_ns=start_ns, end_ns=until_ns, node=" + ".join(nodes), label=label, clash=len(nodes) > 1)
        )
    return segments


def _or_unknown(value: object) -> str:
    return "?" if value is None else str(value)
