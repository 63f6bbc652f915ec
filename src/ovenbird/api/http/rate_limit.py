"""Token bucket rate limiting."""

import time
from collections.abc import Callable

from ovenbird.model.errors import Unavailable

PRUNE_THRESHOLD = 1000
"""With this many buckets or more, the full ones are discarded."""


class RateLimiter:
    """Keeps one token bucket for each name."""

    def __init__(self, per_second: float, burst: int, *, clock: Callable[[], float] = time.monotonic) -> None:
        self._per_second = per_second
        self._burst = burst
        self._clock = clock
        self._buckets: dict[str, tuple[float, float]] = {}
        """Name -> remaining tokens, and the time of that count."""

    def try_acquire(self, name: str) -> bool:
        """Take a token if one is available; return whether there was one."""
        now_s = self._clock()
        if len(self._buckets) >= PRUNE_THRESHOLD:
            self._buckets = {
                each: known for each, known in self._buckets.items() if self._refilled(known, now_s) < self._burst
            }
        left = self._refilled(self._buckets.get(name, (self._burst, now_s)), now_s)
        self._buckets[name] = (left - 1 if left >= 1 else left, now_s)
        return left >= 1

    def acquire(self, name: str) -> None:
        """Take a token. Raises Unavailable if there is none."""
        if not self.try_acquire(name):
            raise Unavailable(
                f"{name} has exceeded the limit of {self._per_second:g} requests per second",
                code="too_many_requests",
                subject=name,
                hint="nothing was changed; retry at a lower rate",
            )

    def _refilled(self, known: tuple[float, float], now_s: float) -> float:
        left, at_s = known
        return min(self._burst, left + (now_s - at_s) * self._per_second)
