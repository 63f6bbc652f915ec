"""Decides whether a candidate may take over from a controller that holds the lock but sends no heartbeat. Pure.

The active controller writes its heartbeat to the Ovenbird database, which also has the lock. A stalled heartbeat is not
proof of a hang: the database may be busy or leaderless, or this candidate may be partitioned. So time counts only while
the database is reachable, the candidate first commits a suspicion to prove that writes succeed, and the controller then
gets a grace period. The takeover is a transaction that fails if the heartbeat has advanced after all
(`controller.store.fence.raise_epoch`).

A controller that has sent no heartbeat in its own epoch must never be preempted.
"""

from dataclasses import dataclass

MAX_TIMEOUT_DOUBLINGS = 3
"""With this many doublings, a takeover is no faster than the database server's own inactivity probe."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HeartbeatTimers:
    """Timers for the heartbeat in the Ovenbird database, in seconds."""

    beat_s: float = 1.0
    """Interval between the active controller's heartbeats."""
    doubt_s: float = 2.0
    """A heartbeat that has stalled for this long is suspect: one was missed, and the next is late."""
    grace_s: float = 1.0
    """Time that the controller has to send a heartbeat after a committed suspicion has proved that writes work."""
    settled_beats: int = 3
    """A controller that was preempted before this many heartbeats may only have been too busy to start."""
    memory_s: float = 120.0
    """Each such takeover doubles all candidates' timeouts for this long, so that overloaded hosts do not keep
    preempting each other.

    An established controller that stops its heartbeat is hung, however recent the last takeover was.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class ControllerHeartbeat:
    """The active controller's heartbeat as this candidate sees it."""

    epoch: int
    holder: str
    beat: int
    since_s: float
    """Since when it has been unchanged while the database was reachable, by this process's clock."""
    taken: str = ""
    """The controller that this one preempted, with the evidence; "" if the lock was free."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Suspicion:
    """A suspicion that the database committed while the heartbeat had this value."""

    epoch: int
    beat: int
    at_s: float


@dataclass(frozen=True, slots=True)
class Wait:
    """Do nothing about this heartbeat until this time."""

    until_s: float


@dataclass(frozen=True, slots=True)
class RecordSuspicion:
    """Write a suspicion about this heartbeat to the database."""

    heartbeat: ControllerHeartbeat


@dataclass(frozen=True, slots=True)
class TakeOver:
    """Take over from the owner of this heartbeat."""

    heartbeat: ControllerHeartbeat


def check_heartbeat(
    heartbeat: ControllerHeartbeat, suspicion: Suspicion | None, takeovers: int, now_s: float, timers: HeartbeatTimers
) -> Wait | RecordSuspicion | TakeOver:
    """Return the action for a heartbeat. `takeovers` counts preemptions of new controllers in the last `memory_s`."""
    factor = 2 ** min(takeovers, MAX_TIMEOUT_DOUBLINGS)
    if (
        suspicion is None
        or (suspicion.epoch, suspicion.beat) != (heartbeat.epoch, heartbeat.beat)
        or suspicion.at_s < heartbeat.since_s
    ):
        doubt_s = heartbeat.since_s + factor * timers.doubt_s
        return Wait(doubt_s) if now_s < doubt_s else RecordSuspicion(heartbeat)
    take_s = suspicion.at_s + factor * timers.grace_s
    return Wait(take_s) if now_s < take_s else TakeOver(heartbeat)


def takeover_evidence(heartbeat: ControllerHeartbeat, now_s: float) -> str:
    """Describe why the owner of this heartbeat is being preempted."""
    still_s = now_s - heartbeat.since_s
    which = f"heartbeat {heartbeat.beat} of epoch {heartbeat.epoch}"
    return f"from {heartbeat.holder}: {which} stalled for {still_s:.1f} s while the database accepted writes"
