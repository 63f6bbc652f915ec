"""An event loop that fires long timers together. An idle agent's CPU time is mostly that of waking up."""

from __future__ import annotations

import asyncio
import math
import random
from collections.abc import Callable
from contextvars import Context

LONG_S, TICK_S, EARLY_S = 1.0, 0.5, 0.05
"""A delay of at least `LONG_S` ends at a tick. It may end `EARLY_S` early, so that a periodic task keeps its period."""


class CoalescingLoop(asyncio.SelectorEventLoop):
    """For compute hosts, on which no failover waits for a long timer. `asyncio.timeout` stays exact."""

    def __init__(self) -> None:
        super().__init__()
        self._phase_s = random.uniform(0, TICK_S)  # hosts must not send their requests in step

    def call_later(
        self, delay: float, callback: Callable[..., object], *args: object, context: Context | None = None
    ) -> asyncio.TimerHandle:
        """Schedule a callback, as `asyncio.sleep` does."""
        when_s = self.time() + delay
        if delay >= LONG_S:
            when_s = self._phase_s + TICK_S * math.ceil((when_s - EARLY_S - self._phase_s) / TICK_S)
        return self.call_at(when_s, callback, *args, context=context)
