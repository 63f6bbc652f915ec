"""Tells a hung daemon from one that computes or waits for its disk, and from an observer that was late. Pure."""

import math
from dataclasses import dataclass
from enum import Enum

HUNG_S, STOPPED_S = 1.2, 0.4
"""A daemon is hung when it has slept on a request, or has been stopped, for this long."""
HUNG_TEXT = "it is hung"
"""`DaemonReport.activity` of a hung daemon, which other hosts compare."""
LOOP_S = 60.0
LOOP_TEXT = f"it has been too busy to respond for over {LOOP_S:.0f} s"
"""No change takes that long, so the controller no longer waits for such an ovn-controller."""
LATE_S = 2.5
"""A silent daemon is checked every second. After a longer gap, the whole host may have been frozen."""
WORKING_STATES = frozenset("RD")
"""A thread runs, or waits for a CPU or for I/O (proc(5), /proc/pid/stat)."""


class Activity(Enum):
    """What a daemon is doing. The values appear in the status."""

    RESPONDS = "it responds"
    COMPUTES = "it is too busy to respond: it computes or waits for a CPU"
    WAITS_FOR_DISK = "it waits for its disk"
    UNREACHABLE = "its control socket is missing"
    SLEEPS = "no response on its control socket"
    STOPPED = "stopped"


@dataclass(frozen=True, slots=True, kw_only=True)
class Sample:
    """One check. The threads are read after the request is sent, and before the response is looked for."""

    at_s: float
    has_responded: bool | None
    """None if no request could be sent."""
    states: str = "S"
    """The state of each thread, the main one first."""
    ticks: int = 0
    """CPU time of the main thread. The other threads of a deadlocked daemon still wake up."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Liveness:
    """The result of the checks of one process."""

    activity: Activity = Activity.RESPONDS
    idle_s: float = 0.0
    """For how long it was seen neither responding nor working."""
    silent_s: float = 0.0
    """For how long it was seen not responding."""
    at_s: float = -math.inf
    ticks: int = 0

    @property
    def text(self) -> str:
        """What it does, as its host reports it."""
        if self.activity is Activity.COMPUTES and self.silent_s > LOOP_S:
            return LOOP_TEXT
        return HUNG_TEXT if self.is_hung else self.activity.value

    @property
    def is_idle(self) -> bool:
        """Whether it has neither responded nor worked at the last check."""
        return self.activity in (Activity.SLEEPS, Activity.STOPPED)

    @property
    def is_hung(self) -> bool:
        """Whether it has been idle for too long to be a coincidence."""
        return self.is_idle and self.idle_s >= (STOPPED_S if self.activity is Activity.STOPPED else HUNG_S)


def observe(before: Liveness, sample: Sample) -> Liveness:
    """Return the result after another check."""
    has_run = before.activity is not Activity.RESPONDS and sample.ticks != before.ticks
    activity = _activity(sample, has_run=has_run)
    gap_s = sample.at_s - before.at_s
    is_working = sample.has_responded or has_run or sample.states[0] in WORKING_STATES
    if is_working or gap_s > LATE_S:
        idle_s = 0.0
    elif before.is_idle and activity is before.activity:
        idle_s = before.idle_s + gap_s
    else:  # while only another thread works, the main one may or may not be waiting for it
        idle_s = before.idle_s
    silent_s = 0.0 if Activity.RESPONDS in (before.activity, activity) else before.silent_s + min(gap_s, LATE_S)
    return Liveness(activity=activity, idle_s=idle_s, silent_s=silent_s, at_s=sample.at_s, ticks=sample.ticks)


def _activity(sample: Sample, *, has_run: bool) -> Activity:
    if sample.has_responded:
        return Activity.RESPONDS
    if "D" in sample.states:
        return Activity.WAITS_FOR_DISK
    if sample.states[0] in "Tt":
        return Activity.STOPPED
    if has_run or "R" in sample.states:
        return Activity.COMPUTES
    return Activity.UNREACHABLE if sample.has_responded is None else Activity.SLEEPS
