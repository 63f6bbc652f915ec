"""The data types that define a drill: its requirements, its steps and its expectations. Pure values only."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import Any

from ovenbird_lab.drill.judge.expect import Expect
from ovenbird_lab.drill.judge.invariants import HEALTHY_MEANS_TRAFFIC, RULES
from ovenbird_lab.drill.load.load import SPACING_MS
from ovenbird_lab.drill.record.record import RunRecord

LIVE_INVARIANTS = (HEALTHY_MEANS_TRAFFIC, "realised", "no-unannounced-error")
OVERHEAD_S, FAILBACK_S, RESTART_S = 11.0, 14.0, 6.0
"""Approximate durations: the fixed overhead of a run, a gateway failback, and a host restart."""
SETTLE_S = 30.0
"""Approximate time until BFD is back at its normal timers after many routers were added."""


@dataclass(frozen=True, slots=True)
class Inject:
    """Inject one fault on the nodes that the target resolves to at that moment (see `targets.py`)."""

    kind: str
    target: str
    params: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Hold:
    """Wait without changing anything."""

    seconds: float


@dataclass(frozen=True, slots=True)
class Heal:
    """Heal all active faults, newest first."""

    kind: str = ""
    """Heal only faults of this kind."""
    target: str = ""
    """Heal only faults on the nodes of this target."""


@dataclass(frozen=True, slots=True)
class Ready:
    """Wait until the cluster reports healthy."""

    timeout_s: float = 60.0


@dataclass(frozen=True, slots=True)
class Count:
    """Record the number of routers that are active on each gateway."""


@dataclass(frozen=True, slots=True)
class Each:
    """Run the steps for each node of a target, in an order set by the seed. The target "it" is the current node."""

    target: str
    steps: tuple[Inject | Hold | Heal | Ready | Count, ...]


Step = Inject | Hold | Heal | Ready | Count | Each


class Return(Enum):
    """The condition under which the cluster counts as recovered."""

    NONE = "none"
    HEALTHY = "healthy"
    """The cluster reports healthy."""
    GATEWAY = "gateway"
    """The router has failed back to its original gateway."""


class Detector(Enum):
    """The mechanism whose timers set the minimum detection time."""

    NONE = "none"
    BFD = "bfd"
    ELECTION = "election"


@dataclass(frozen=True, slots=True, kw_only=True)
class Needs:
    """The minimum lab that a drill requires."""

    centrals: int = 1
    gateways: int = 1
    computes: int = 1
    zones: bool = False
    """Whether each of three zones must have a central host and a gateway."""
    active_backup: bool = False
    """Whether the databases must be in active-backup mode."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Drill:
    """One entry of the catalogue."""

    name: str
    what: str
    """A one-line description."""
    steps: tuple[Step, ...]
    expect: Expect
    needs: Needs = Needs()
    detector: Detector = Detector.NONE
    returns: Return = Return.HEALTHY
    return_timeout_s: float = 60.0
    settle_s: float = 1.0
    """How long the load continues after recovery, so that any outage caused by the recovery is measured."""
    writes_per_s: float = 10.0
    spacing_ms: float = SPACING_MS
    """Packet interval of each stream. On a small machine, the load must leave CPU time for the cluster."""
    has_sessions: bool = False
    """Whether the load is one long-lived TCP connection per path through the gateway instead of the usual streams."""
    mode: str = ""
    """Gateway mode of a second router with many flows (`ovenbird_lab.drill.load.modes`), or "" for none."""
    announced: tuple[str, ...] = ()
    """Regular expressions for the ERR and EMER log lines that this drill is expected to cause."""
    more_routers: int = 0
    """Number of routers in addition to the testbed's router. A sample of them is measured."""
    overlap_ms: float | None = None
    """How long two gateways may answer ARP for the same address, if that is longer than the default."""
    is_idle: bool = False
    """Whether the testbed is only a router without networks or workloads, pinged from the upstream host."""
    moves_on_loss: bool = False
    """Whether the cluster has `gateways.move_on_loss` during the run."""
    is_safe_live: bool = False
    """Whether an operator may run it on a live cluster."""
    has_baseline: bool = False
    """Whether the drill can be compared with stock OVN, with Ovenbird's agents and controllers stopped."""
    expected_failure: str = ""
    """Why the drill is known to fail. If set, a failure counts as expected and a pass as unexpected."""

    def for_record(self, record: RunRecord) -> Drill:
        """Return the drill with the expectations that apply to a recorded run.

        On a live cluster, only what one host can observe is checked. Security groups are checked only if the run sent
        traffic that they deny.
        """
        if not record.meta.live:
            invariants = (*self.expect.invariants, *((RULES,) if record.has_groups else ()))
            return replace(self, expect=replace(self.expect, invariants=invariants))
        # Only the active controller's host can run an audit.
        audited = () if record.final.plan_changes is None else ("plan-empty",)
        expect = replace(self.expect, streams={}, write_outage_ms=None, invariants=(*LIVE_INVARIANTS, *audited))
        return replace(self, expect=expect)

    @property
    def expected_s(self) -> float:
        """Approximate duration of a run, used to estimate the duration of a suite."""
        more_s = (FAILBACK_S if self.returns is Return.GATEWAY else 0.0) + (
            SETTLE_S if self.waits_for_normal_bfd else 0.0
        )
        return OVERHEAD_S + _total_hold_s(self.steps) + more_s

    @property
    def waits_for_normal_bfd(self) -> bool:
        """Whether to wait before the fault until BFD, which is slowed on busy hosts, has its configured timers."""
        return self.more_routers > 0 and self.detector is Detector.BFD

    @property
    def faults(self) -> tuple[Inject, ...]:
        """All `Inject` steps of the script, in order."""
        found: list[Inject] = []
        for step in self.steps:
            inner = step.steps if isinstance(step, Each) else (step,)
            found += [each for each in inner if isinstance(each, Inject)]
        return tuple(found)


def _total_hold_s(steps: Sequence[Step]) -> float:
    """Return the total hold time of a script. An `Each` step is counted as three nodes with a restart each."""
    return sum(
        step.seconds
        if isinstance(step, Hold)
        else 3 * (_total_hold_s(step.steps) + RESTART_S)
        if isinstance(step, Each)
        else 0.0
        for step in steps
    )


def once(kind: str, target: str, *, hold_s: float = 0.0, **params: Any) -> tuple[Step, ...]:
    """Return the usual script: inject, hold, heal."""
    return (Inject(kind, target, params), Hold(hold_s), Heal()) if hold_s else (Inject(kind, target, params),)


VSWITCHD, CONTROLLER = "ovs-vswitchd", "ovn-controller"
HA = Needs(centrals=3, gateways=2, computes=2)
LOW_WRITE_RATE = 2.0
"""Write and read rate of gateway drills, just enough to show that no write is lost.

Each request costs about 25 ms of CPU time across all hosts of a lab, which competes with the failover.
"""
PEER_LOST = ("no response to inactivity probe",)
"""The error that every daemon logs for a peer that is partitioned, frozen or powered off."""
