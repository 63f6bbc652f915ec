"""The controller election: decides a candidate's next action from its state and the time. Pure.

Three mechanisms ensure that only one controller is active:

- The OVSDB lock is a hint that keeps candidates from competing. It is local to one server process, so two candidates
  can hold it.
- The epoch is the fencing token. The winner increments it in `Cluster` and then in NB, and every NB transaction waits
  on it, so a superseded controller cannot write.
- A round trip proves liveness. A controller whose NB write is not confirmed in time resigns, even if it holds the lock.

A controller that hangs cannot resign, so the lock is stolen when its heartbeat stalls
(`plan.election.heartbeat`). The epoch in NB must never decrease: a candidate that finds a higher one there
raises the one in `Cluster` above it. This module must never assume that one of the three mechanisms implies another.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import Enum

from ovenbird.plan.election.heartbeat import (
    ControllerHeartbeat,
    HeartbeatTimers,
    RecordSuspicion,
    Suspicion,
    TakeOver,
    check_heartbeat,
)
from ovenbird.plan.objects.rows import row_uuid

CONTROL_TABLE = "Address_Set"
CONTROL_NAME = "ovenbird_controller"
CONTROL_UUID = row_uuid(CONTROL_TABLE, CONTROL_NAME)
"""The controller's row in NB. Any change to NB_Global would make northd recompute (docs/adr/0003-epoch-row.md)."""

EPOCH = "ovenbird-epoch"
HOLDER = "ovenbird-holder"
REVISION = "ovenbird-revision"
BEAT = "ovenbird-beat"


@dataclass(frozen=True, slots=True, kw_only=True)
class Control:
    """The content of the controller's row in NB."""

    epoch: int = 0
    holder: str = ""
    revision: int = 0
    """The revision of the desired state that NB holds."""
    beat: int = 0
    """Incremented by each write. A write that changes nothing is not replicated, so it would prove nothing."""
    seen: Mapping[str, str] | None = None
    """The row's raw external_ids; None: the row does not exist."""

    def external_ids(self) -> dict[str, str]:
        """Return these values as the row's external_ids."""
        return {EPOCH: str(self.epoch), HOLDER: self.holder, REVISION: str(self.revision), BEAT: str(self.beat)}


def read_control(external_ids: Mapping[str, str] | None) -> Control:
    """Parse the row's external_ids; None means that there is no row. Invalid numbers count as 0."""
    if external_ids is None:
        return Control()
    return Control(
        epoch=_number(external_ids.get(EPOCH)),
        holder=external_ids.get(HOLDER, ""),
        revision=_number(external_ids.get(REVISION)),
        beat=_number(external_ids.get(BEAT)),
        seen=dict(external_ids),
    )


def _number(text: str | None) -> int:
    return int(text) if text and text.isascii() and text.isdigit() else 0


TIMER_SCALE_OBJECTS = 5000
"""With this many declared objects the timeouts double, and they grow linearly beyond that."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Timers:
    """Election timers, in seconds."""

    heartbeat_s: float = 2.0
    """An idle leader writes to NB this often."""
    deadline_s: float = 5.0
    """A leader resigns if its last confirmed NB write is older than this."""
    backoff_s: float = 5.0
    """How long a leader that resigned over a hung NB lets others try; doubles with each consecutive failure."""
    backoff_max_s: float = 30.0
    holdoff_s: float = 1.0
    """How long a superseded leader waits before it competes with its successor."""
    retry_s: float = 0.2
    """Polling interval while a database is unreachable. A reconnect changes no rows, so it triggers no update."""
    row_s: float = 0.002
    """Added to the deadline for each row of a transaction in flight: a large write is slow, not hung."""
    paused_s: float = 2.5
    """A leader checks its state at least every second. A gap this long means that the process was not scheduled."""
    stuck_s: float = 60.0
    """A leader resigns if its reconciler makes no progress for this long with no NB write in flight.

    The slowest steps, a plan for 10,000 objects in a thread or a planned move, take a tenth of that.
    """
    pulse: HeartbeatTimers = field(default_factory=HeartbeatTimers)

    def scaled_for(self, objects: int) -> Timers:
        """Return the timers for a cluster with this many declared objects.

        In a large cluster, database servers and controllers block for longer, which must not be mistaken for a hang.
        """
        if objects < TIMER_SCALE_OBJECTS:
            return self
        times = 1 + objects / TIMER_SCALE_OBJECTS
        pulse = replace(self.pulse, doubt_s=times * self.pulse.doubt_s, grace_s=times * self.pulse.grace_s)
        return replace(
            self,
            deadline_s=times * self.deadline_s,
            paused_s=times * self.paused_s,
            stuck_s=times * self.stuck_s,
            pulse=pulse,
        )


class ResignReason(Enum):
    """Why a controller resigned, or did not win the election."""

    LOCK_LOST = "lock lost"
    PAUSED = "this process did not run"
    SUPERSEDED = "epoch in the Ovenbird database changed"
    FENCED = "epoch in NB changed"
    NB_HUNG = "no NB write was confirmed in time"
    STORE_HUNG = "the Ovenbird database did not confirm in time"
    STUCK = "its reconciler does not come round"
    UNREADABLE_OBJECTS = "declared objects that this version cannot read"
    MOVED = "the active databases are on another host"
    STOPPED = "stopped"

    @property
    def is_hang(self) -> bool:
        """Whether other candidates should get a chance before this one competes again."""
        return self in (ResignReason.NB_HUNG, ResignReason.STORE_HUNG, ResignReason.STUCK)


@dataclass(frozen=True, slots=True, kw_only=True)
class Tenure:
    """A term as the active controller."""

    epoch: int
    confirmed_s: float
    """When NB last confirmed a write in this term."""
    in_flight_rows: int | None = None
    """Rows in the write that is in flight; None if there is none."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CandidateState:
    """A candidate's view of the election. None means unknown, never zero."""

    now_s: float
    lock_held: bool
    store_epoch: int | None
    nb: Control | None
    tenure: Tenure | None = None
    eligible_from_s: float = 0.0
    """The candidate must not compete before this time."""
    can_read_all: bool = True
    """Whether this candidate can parse all declared objects."""
    may_lead: bool = True
    """False if the cluster is active-backup and this host does not have the active databases."""
    busy_since_s: float | None = None
    """When this candidate's reconciler last made progress; None while it is idle."""
    checked_s: float | None = None
    """When this candidate last checked its state."""
    heartbeat: ControllerHeartbeat | None = None
    """The active controller's heartbeat."""
    suspicion: Suspicion | None = None
    """The last suspicion that this candidate has recorded."""
    takeovers: int = 0
    """Recent takeovers from controllers that had only just become active."""


@dataclass(frozen=True, slots=True)
class Idle:
    """Do nothing until this time, unless the state changes."""

    until_s: float | None = None


@dataclass(frozen=True, slots=True)
class Queue:
    """Request the lock (again), and check again at this time."""

    until_s: float


@dataclass(frozen=True, slots=True)
class Claim:
    """Raise the epoch to `epoch`: first in `Cluster`, from `store_epoch`, then in NB, from the value in `nb`."""

    epoch: int
    store_epoch: int
    nb: Control
    preempted: ControllerHeartbeat | None = None
    """Steal the lock from the owner of this heartbeat, unless the heartbeat has advanced."""


@dataclass(frozen=True, slots=True)
class Beat:
    """Confirm leadership with a write."""


@dataclass(frozen=True, slots=True)
class Resign:
    """Stop being the active controller now."""

    why: ResignReason


Decision = Idle | Queue | RecordSuspicion | Claim | Beat | Resign


def decide(state: CandidateState, timers: Timers) -> Decision:
    """Return the candidate's next action."""
    if not (state.may_lead and state.can_read_all):
        why = ResignReason.UNREADABLE_OBJECTS if state.may_lead else ResignReason.MOVED
        return Resign(why) if state.tenure or state.lock_held else Idle()
    if _is_stuck(state, timers):
        return (
            Resign(ResignReason.STUCK) if state.tenure or state.lock_held else Idle(state.now_s + timers.pulse.beat_s)
        )
    if state.tenure is not None:
        return _as_leader(state, state.tenure, timers)
    if state.now_s < state.eligible_from_s:
        return Idle(state.eligible_from_s)
    if not state.lock_held:
        return _as_standby(state, timers)
    if state.store_epoch is None or state.nb is None:
        return Idle(state.now_s + timers.retry_s)
    return Claim(max(state.store_epoch, state.nb.epoch) + 1, state.store_epoch, state.nb)


def _is_stuck(state: CandidateState, timers: Timers) -> bool:
    """Whether the reconciler is stuck. A write in flight does not count, because it has its own deadline."""
    writes = state.tenure is not None and state.tenure.in_flight_rows is not None
    return state.busy_since_s is not None and not writes and state.now_s - state.busy_since_s >= timers.stuck_s


def _as_standby(state: CandidateState, timers: Timers) -> Decision:
    pulse, later_s = state.heartbeat, state.now_s + timers.pulse.beat_s
    if state.store_epoch is None or state.nb is None:
        return Queue(state.now_s + timers.retry_s)  # a candidate that could not work either must not take over
    if pulse is None or pulse.epoch != state.store_epoch:
        return Queue(later_s)  # this epoch's controller may not send heartbeats at all
    match check_heartbeat(pulse, state.suspicion, state.takeovers, state.now_s, timers.pulse):
        case TakeOver():
            return Claim(max(state.store_epoch, state.nb.epoch) + 1, state.store_epoch, state.nb, preempted=pulse)
        case RecordSuspicion() as ask:
            return ask
        case waiting:
            return Queue(min(waiting.until_s, later_s))


def _as_leader(state: CandidateState, tenure: Tenure, timers: Timers) -> Decision:
    if not state.lock_held:
        return Resign(ResignReason.LOCK_LOST)
    # Only a higher epoch is a reason to resign: either view may lag behind the claim that was just confirmed.
    if state.store_epoch is not None and state.store_epoch > tenure.epoch:
        return Resign(ResignReason.SUPERSEDED)
    if state.nb is not None and state.nb.epoch > tenure.epoch:
        return Resign(ResignReason.FENCED)
    expires_s = tenure.confirmed_s + timers.deadline_s + timers.row_s * (tenure.in_flight_rows or 0)
    if state.now_s >= expires_s:
        paused = state.checked_s is not None and state.now_s - state.checked_s >= timers.paused_s
        return Resign(ResignReason.PAUSED if paused else ResignReason.NB_HUNG)
    if tenure.in_flight_rows is not None:
        return Idle(expires_s)
    beat_s = tenure.confirmed_s + timers.heartbeat_s
    return Beat() if state.now_s >= beat_s else Idle(beat_s)


def next_candidacy_s(why: ResignReason, failures: int, now_s: float, timers: Timers) -> float:
    """Return when a candidate may compete again. `failures` counts consecutive hangs, including this one."""
    if why.is_hang:
        return now_s + min(timers.backoff_max_s, timers.backoff_s * 2.0 ** max(0, failures - 1))
    return now_s if why is ResignReason.LOCK_LOST else now_s + timers.holdoff_s
