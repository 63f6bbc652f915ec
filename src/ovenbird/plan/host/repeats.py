"""How often the same news is told: at once, and while it goes on ever more rarely, with how many times it was. Pure."""

from __future__ import annotations

import math
from dataclasses import dataclass, replace

FIRST_PAUSE_S = 60.0
MAX_PAUSE_S = 3600.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Repeats:
    """One piece of news; times are monotonic."""

    unreported: int = 0
    """How many times it came since it was told."""
    occurred_s: float = -math.inf
    reported_s: float = -math.inf
    pause_s: float = 0.0
    """From then until it may be told again."""

    def occurred(self, now_s: float) -> Repeats:
        """Return it once it has come once more; what has not for long is told at once."""
        pause_s = 0.0 if now_s - self.occurred_s >= MAX_PAUSE_S else self.pause_s
        return replace(self, unreported=self.unreported + 1, occurred_s=now_s, pause_s=pause_s)

    def is_due(self, now_s: float) -> bool:
        """Whether it is to be told of now."""
        return self.unreported > 0 and now_s - self.reported_s >= self.pause_s

    def reported(self, now_s: float) -> Repeats:
        """Return it once that was done."""
        pause_s = min(MAX_PAUSE_S, max(FIRST_PAUSE_S, 2 * self.pause_s))
        return replace(self, unreported=0, reported_s=now_s, pause_s=pause_s)
