"""Rate-limits a repeated event: it is reported immediately, then at growing intervals with a count. Pure."""

import math
from dataclasses import dataclass, replace

FIRST_PAUSE_S = 60.0
MAX_PAUSE_S = 3600.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Repeats:
    """The state of one repeating event. Times are monotonic."""

    unreported: int = 0
    """The number of occurrences since the last report."""
    occurred_s: float = -math.inf
    reported_s: float = -math.inf
    pause_s: float = 0.0
    """The minimum time from the last report to the next."""

    def occurred(self, now_s: float) -> Repeats:
        """Return the state after another occurrence. After a long quiet period, it is due immediately."""
        pause_s = 0.0 if now_s - self.occurred_s >= MAX_PAUSE_S else self.pause_s
        return replace(self, unreported=self.unreported + 1, occurred_s=now_s, pause_s=pause_s)

    def is_due(self, now_s: float) -> bool:
        """Return whether a report is due."""
        return self.unreported > 0 and now_s - self.reported_s >= self.pause_s

    def reported(self, now_s: float) -> Repeats:
        """Return the state after a report."""
        pause_s = min(MAX_PAUSE_S, max(FIRST_PAUSE_S, 2 * self.pause_s))
        return replace(self, unreported=0, reported_s=now_s, pause_s=pause_s)
