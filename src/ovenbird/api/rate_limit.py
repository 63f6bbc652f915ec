"""How often somebody may ask: so many times at once, and then as fast as they are allowed again."""

from __future__ import annotations

import time
from collections.abc import Callable

from ovenbird.model.errors import Unavailable

PRUNE_THRESHOLD = 1000
"""From so many names on, those are forgotten who may ask as often as anybody."""


class RateLimiter:
    """Counts for each name how often it may still ask."""

    def __init__(self, a_second: float, at_once: int, *, clock: Callable[[], float] = time.monotonic) -> None:
        self._per_second = a_second
        self._burst = at_once
        self._clock = clock
        self._buckets: dict[str, tuple[float, float]] = {}
        """How often, and when that was so."""

    def try_acquire(self, name: str) -> bool:
        """Take one time, if there is one."""
        now_s = self._clock()
        if len(self._buckets) >= PRUNE_THRESHOLD:
            self._buckets = {
                each: known for each, known in self._buckets.items() if self._refilled(known, now_s) < self._burst
            }
        left = self._refilled(self._buckets.get(name, (self._burst, now_s)), now_s)
        self._buckets[name] = (left - 1 if left >= 1 else left, now_s)
        return left >= 1

    def acquire(self, name: str) -> None:
        """Take one time. Raises Unavailable when there is none."""
        if not self.try_acquire(name):
            raise Unavailable(
                f"{name} asks more than {self._per_second:g} times a second",
                code="too_many_requests",
                subject=name,
                hint="nothing was done; ask again more slowly",
            )

    def _refilled(self, known: tuple[float, float], now_s: float) -> float:
        left, at_s = known
        return min(self._burst, left + (now_s - at_s) * self._per_second)
