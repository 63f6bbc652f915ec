"""When a measurement changes its state, and how long something must be healthy before it is used. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from ovenbird.model.cluster import GatewaySettings
from ovenbird.model.reports.facts import State


@dataclass(frozen=True, slots=True, kw_only=True)
class HoldDown:
    """The hold-down parameters, in seconds. Times are from any monotonic clock."""

    first_s: float
    longest_s: float
    memory_s: float = 900.0
    """A relapse within this time doubles the hold-down."""

    @classmethod
    def of(cls, times: GatewaySettings) -> HoldDown:
        """Return the hold-down configured for a cluster's gateways."""
        return cls(first_s=times.hold_down_s, longest_s=times.longest_hold_down_s)

    def duration_s(self, failures_s: Sequence[float], now_s: float) -> float:
        """Return the length of the hold-down after failures at these times, including the latest."""
        relapses = sum(at_s > now_s - self.memory_s for at_s in failures_s) - 1
        return min(self.longest_s, self.first_s * 2.0 ** min(20, max(0, relapses)))

    def add_failure(self, failures_s: Sequence[float], now_s: float) -> tuple[float, ...]:
        """Return the failure times that still count, followed by `now_s`."""
        return (*(at_s for at_s in failures_s if at_s > now_s - self.memory_s), now_s)


FAILURE_THRESHOLD = 5
SUCCESS_THRESHOLD = 3
NORMAL_INTERVAL_S = 0.15
FAST_INTERVAL_S = 0.05
SLOW_INTERVAL_S = 1.05
"""The probe intervals for a target that replies, for a suspect one, and for one that is down or unknown."""
FAST_PROBES_AFTER_FAILURE = 6


@dataclass(frozen=True, slots=True, kw_only=True)
class ProbeState:
    """The state of a series of probes to one target.

    A target that has never replied stays unknown, because its silence proves nothing. After one missed probe, probing
    speeds up until the target replies or is declared down. A few more fast probes follow, so a target that returns
    immediately is healthy again before any router moves.
    """

    state: State = State.UNKNOWN
    missed: int = 0
    """Consecutive missed probes."""
    answered: int = 0
    """Consecutive replies."""
    tries: int = 0
    """Probes since the last state change."""

    @property
    def pause_s(self) -> float:
        """The seconds until the next probe, which is also the reply timeout."""
        match self.state:
            case State.OK:
                return FAST_INTERVAL_S if self.missed else NORMAL_INTERVAL_S
            case State.BAD:
                return FAST_INTERVAL_S if self.tries < FAST_PROBES_AFTER_FAILURE else SLOW_INTERVAL_S
            case _:
                return SLOW_INTERVAL_S

    def after_reply(self) -> ProbeState:
        """Return the state after a reply."""
        answered = self.answered + 1
        is_up = self.state is not State.BAD or answered >= SUCCESS_THRESHOLD
        return self._after(State.OK if is_up else State.BAD, missed=0, answered=answered)

    def after_timeout(self) -> ProbeState:
        """Return the state after a missed probe."""
        missed = self.missed + 1
        bad = self.state is State.OK and missed >= FAILURE_THRESHOLD
        return self._after(State.BAD if bad else self.state, missed=missed, answered=0)

    def _after(self, state: State, *, missed: int, answered: int) -> ProbeState:
        tries = self.tries + 1 if state is self.state else 0
        return ProbeState(state=state, missed=missed, answered=answered, tries=tries)
