"""How long something must be healthy before it is used. Pure."""

from collections.abc import Sequence
from dataclasses import dataclass

from ovenbird.model.cluster import GatewaySettings


def held_since(before_s: float | None, holds: bool, now_s: float) -> float | None:
    """Return since when a condition has held without interruption, or None if it does not hold."""
    if not holds:
        return None
    return now_s if before_s is None else before_s


@dataclass(frozen=True, slots=True, kw_only=True)
class HoldDown:
    """The hold-down parameters, in seconds. Times are from any monotonic clock."""

    first_s: float
    longest_s: float
    memory_s: float = 900.0
    """A relapse within this time multiplies the hold-down by `factor`."""
    factor: float = 2.0

    @classmethod
    def of(cls, times: GatewaySettings) -> HoldDown:
        """Return the hold-down configured for a cluster's gateways."""
        return cls(first_s=times.hold_down_s, longest_s=times.longest_hold_down_s)

    def duration_s(self, failures_s: Sequence[float], now_s: float) -> float:
        """Return the length of the hold-down after failures at these times, including the latest."""
        return self.after_s(len(self.recent(failures_s, now_s)))

    def after_s(self, failures: int) -> float:
        """Return the length of the hold-down after this many failures."""
        return min(self.longest_s, self.first_s * float(self.factor ** min(20, max(0, failures - 1))))

    def recent(self, failures_s: Sequence[float], now_s: float) -> tuple[float, ...]:
        """Return the failure times that still count."""
        return tuple(at_s for at_s in failures_s if now_s - at_s < self.memory_s)

    def add_failure(self, failures_s: Sequence[float], now_s: float) -> tuple[float, ...]:
        """Return the failure times that still count, followed by `now_s`."""
        return (*self.recent(failures_s, now_s), now_s)
