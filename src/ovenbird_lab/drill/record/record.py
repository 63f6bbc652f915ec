"""The record of one run: all observations, stored in a self-contained folder.

A run only records. The verdict is a pure function of the record, so an old run can be re-evaluated by a newer version.
Times are Unix nanoseconds from this machine's clock. This module does not evaluate anything.

Contents of a run folder:

    run.json               Meta
    timeline.jsonl         one Event per line, in time order
    streams/NAME.json      the packets that a probe sent and received (see `outage.Record`)
    writes.jsonl           one Write per line: every API write with its acknowledgement
    final.json             Final: the cluster state after all faults were healed
    totals.json            counts and digests (see `integrity`); a folder that does not match them is rejected
    logs/NODE/DAEMON.log   the daemons' logs during the run
    verdict.json           the verdict at the time of the run (replaced by `drill rejudge`)
    index.html             the report
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any

from ovenbird_lab.drill.record.files import write
from ovenbird_lab.drill.record.outage import Record

# Event kinds.
FAULT_INJECTED = "fault.injected"
FAULT_VERIFIED = "fault.verified"
FAULT_HEALED = "fault.healed"
LOAD_STARTED = "load.started"
LOAD_STOPPED = "load.stopped"
ROLE_CHANGED = "role.changed"
"""subject: "DATABASE@NODE"; data: {"database", "node", "role" (leader, follower, unknown), "term", "sid", "cid"}."""
MEMBER_WATCHED = "member.watched"
"""An observer's visibility of a database member changed. subject: as above; data: {"database", "node", "sight"}.

"sight" is "seen", "off" (the server is not running) or "unknown" (it may be working but does not respond).
"""
EPOCH_CHANGED = "epoch.changed"
"""The active controller's row in NB changed. data: {"epoch", "holder", "revision", "member"}.

Events are in the order of NB's log. Each state appears once, from the member that showed it first.
"""
GATEWAY_CLAIMED = "gateway.claimed"
"""subject: the cr- port; data: {"chassis"} ("" for none)."""
ROUTERS_COUNTED = "routers.counted"
"""data: {"carries": {healthy gateway: number of active routers}}."""
NOT_RECOVERED = "cluster.not_recovered"
"""Its text has the reasons that the status gave when the time for the recovery ran out."""
ARP_ANSWERED = "arp.answered"
"""A different sender answers ARP for an address on the external switch.

subject: the address; data: {"mac", "port" (of the switch), "node" (behind that port), "previous": {"mac", "port",
"node", "last_ns"} or null}. `last_ns` is the time of the previous sender's last reply, which is needed to compute
overlaps.
"""
LOG_LINE = "log.line"
"""A line of level ERR or EMER; subject: "NODE/DAEMON"; data: {"level", "text"}."""
DAEMON_CHANGED = "daemon.changed"
"""subject: "NODE/DAEMON"; data: {"pid"} (0 if the daemon has exited)."""
CPU_STEAL = "processor.stolen"
"""CPU steal time on the machine that runs the lab.

subject: cpuN; data: {"ms", "between_ms" (time since the previous sample, within which the steal occurred)}.
"""
FORBIDDEN_TRIED = "forbidden.tried"
"""Summary of a stream that security groups deny. subject: its name; data: {"sent", "passed"} (packet counts).

The event's time is that of the first packet that got through, or else the end of the load.
"""
STATUS_SAMPLED = "status.sampled"
"""The health status, sampled while a stream was dead. data: {"verdict" ("" if no API responded), "answered_ns"}."""
OBSERVER_FAILED = "observer.failed"
"""An observer failed temporarily. subject: the observer; data: {"error"}."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Event:
    """One entry of a run's timeline."""

    at_ns: int
    kind: str
    subject: str
    what: str
    """A human-readable description."""
    data: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class Write:
    """One write sent through the API."""

    number: int
    """Sequence number from 1. It is also the written value, so lost, duplicated and phantom writes can be detected."""
    object: str
    """Name of the object that the write declares."""
    sent_ns: int
    answered_ns: int | None
    outcome: str
    """One of "acked", "refused" (certainly not applied) or "unknown" (no response, or an inconclusive error)."""
    detail: str = ""
    revision: int | None = None
    """The revision that contains the write, from the acknowledgement."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Window:
    """The period in which one fault was active."""

    fault: str
    targets: Sequence[str]
    injected_ns: int
    healed_ns: int | None
    verified: bool
    """Whether the injector verified that the fault took effect."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Meta:
    """What was run, where, and when."""

    drill: str
    seed: int
    lab: str
    baseline: bool
    """Whether stock OVN was measured, with Ovenbird's agents and controllers stopped."""
    same_timers: bool = False
    """Whether stock OVN ran with the cluster's BFD timers instead of its own defaults."""
    started_ns: int
    load_started_ns: int
    ended_ns: int
    windows: Sequence[Window]
    back_ns: int | None = None
    """When the cluster had recovered, or None if it timed out or recovery does not apply."""
    detect_limit_ms: float = 0.0
    """The detection time that follows from the relevant timers."""
    detect_least_ms: float = 0.0
    """The shortest time in which the cluster's BFD can notice a fault: one interval less than its detection time."""
    announced: Sequence[str] = ()
    """Regular expressions for the ERR and EMER lines that the drill is expected to cause."""
    versions: Mapping[str, str] = field(default_factory=dict)
    machine: Mapping[str, str] = field(default_factory=dict)
    live: str = ""
    """The host that a live drill ran on, or "" for a lab."""
    overlap_ms: float | None = None
    """How long two gateways may answer ARP for the same address, or None for the default."""
    writes_sent: int | None = None
    """The writer's own count of sent writes, kept separately from the records, or None if not collected."""
    writes_acked: int | None = None
    queue_drops: Mapping[str, int] = field(default_factory=dict)
    """Node -> packets that its switch dropped from full receive queues during the load (see `queue_drops`)."""
    computing: Mapping[str, Mapping[str, float]] = field(default_factory=dict)
    """Node -> CPU time and CPU wait time of its ovn-controller after the fault (`flow_recompute.burst`)."""
    notes: Sequence[str] = ()
    phases_s: Mapping[str, float] = field(default_factory=dict)
    """Duration of each phase of the run."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Final:
    """The cluster state after all faults were healed."""

    members: Mapping[str, Mapping[str, Mapping[str, Any]]] = field(default_factory=dict)
    """Database -> node -> {"digest" (of the content), "servers": [sid, ...], "cid", "error"}."""
    objects: Mapping[str, Any] | None = None
    """Written objects in the desired state: name -> `Write.number`. None if they could not be read."""
    nb_objects: Mapping[str, Sequence[int]] | None = None
    """Written objects in NB: object name -> the write numbers in its rows. None if they could not be read."""
    realised: str = "unknown"
    """done | lagging | dead | unknown."""
    plan_changes: int | None = None
    """Number of changes that a full audit still found, or None if the audit failed."""
    arp: Mapping[str, str] = field(default_factory=dict)
    """Gateway address -> the MAC in the upstream host's neighbor table."""
    answers: Mapping[str, str] = field(default_factory=dict)
    """Gateway address -> the node that last answered ARP for it."""
    active: Mapping[str, str] = field(default_factory=dict)
    """Gateway port -> the chassis that it is bound to."""
    residue: Sequence[str] = ()
    """Resources that the drill failed to remove."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RunRecord:
    """The complete record of one run."""

    meta: Meta
    timeline: Sequence[Event] = ()
    streams: Sequence[Record] = ()
    writes: Sequence[Write] = ()
    final: Final = Final()

    @property
    def fault_ns(self) -> int:
        """When the first fault was injected, or the end of the run if there was none."""
        return min((window.injected_ns for window in self.meta.windows), default=self.meta.ended_ns)

    @property
    def has_groups(self) -> bool:
        """Whether security groups were enabled and denied traffic was sent."""
        return any(event.kind == FORBIDDEN_TRIED for event in self.timeline)

    @property
    def healed_ns(self) -> int:
        """When the last fault was healed, or injected if it needs no healing."""
        return max((window.healed_ns or window.injected_ns for window in self.meta.windows), default=self.fault_ns)


def save(record: RunRecord, folder: Path) -> None:
    """Write a run to its folder."""
    _dump(folder / "run.json", asdict(record.meta))
    _dump(folder / "final.json", asdict(record.final))
    _dump_lines(folder / "timeline.jsonl", (asdict(event) for event in record.timeline))
    _dump_lines(folder / "writes.jsonl", (asdict(write) for write in record.writes))
    for stream in record.streams:
        _dump(folder / "streams" / f"{stream.name}.json", _stream(stream), indent=None)


def load_meta(folder: Path) -> Meta:
    """Read the metadata of a run."""
    meta = json.loads((folder / "run.json").read_text())
    meta["windows"] = [Window(**window) for window in meta["windows"]]
    return Meta(**meta)


def load(folder: Path) -> RunRecord:
    """Read a run from its folder."""
    return RunRecord(
        meta=load_meta(folder),
        timeline=[Event(**line) for line in _lines(folder / "timeline.jsonl")],
        streams=[
            Record.from_json(path.stem, json.loads(path.read_text()))
            for path in sorted((folder / "streams").glob("*.json"))
        ],
        writes=[Write(**line) for line in _lines(folder / "writes.jsonl")],
        final=Final(**json.loads((folder / "final.json").read_text())),
    )


def _stream(stream: Record) -> dict[str, Any]:
    """Return the same as `asdict`, without copying every packet."""
    packets = {"sent": stream.sent, "received": stream.received}
    return {**asdict(replace(stream, sent=(), received=())), **packets}


def _dump(path: Path, data: Any, *, indent: int | None = 1) -> None:
    write(path, json.dumps(data, indent=indent, separators=None if indent else (",", ":")) + "\n")


def _dump_lines(path: Path, lines: Iterable[Mapping[str, Any]]) -> None:
    write(path, "".join(json.dumps(line) + "\n" for line in lines))


def _lines(path: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in path.read_text().splitlines()] if path.exists() else []
