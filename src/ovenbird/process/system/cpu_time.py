"""Measures how late this process's timers fire, which tells a slow observer from a slow peer."""

from __future__ import annotations

import asyncio
from typing import Self

TICK_S = 0.1
NORMAL_S = 0.02
"""A timer may be this late on an idle host."""


class Lateness:
    """A context manager for use in an event loop. `total_s` is the time by which its timers were late."""

    def __init__(self) -> None:
        self.total_s = 0.0
        self._loop = asyncio.get_running_loop()

    def __enter__(self) -> Self:
        self._timer = self._loop.call_later(TICK_S, self._tick)
        return self

    def __exit__(self, *_: object) -> None:
        self._timer.cancel()
        self._count()

    def _tick(self) -> None:
        self._count()
        self.__enter__()

    def _count(self) -> None:
        self.total_s += max(0.0, self._loop.time() - self._timer.when() - NORMAL_S)
