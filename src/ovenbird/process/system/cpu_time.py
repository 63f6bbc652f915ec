"""Measures whether this process and this machine get their CPU time."""

import asyncio
import os
from collections.abc import Mapping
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


_STAT = "/proc/stat"
_STEAL = 8
_CPU_LINES_BYTES = 1 << 17
"""The per-CPU lines come first in the file; this is enough for a thousand CPUs."""


def stolen_ms() -> Mapping[str, float]:
    """Return the steal time since boot of each CPU ("cpu0"). Raises OSError.

    All threads on that CPU stall meanwhile, including real-time ones, and this counter is the only evidence inside the
    machine (proc(5), /proc/stat, "steal").
    """
    fd = os.open(_STAT, os.O_RDONLY | os.O_CLOEXEC)
    try:
        return parse_steal_ms(os.read(fd, _CPU_LINES_BYTES).decode("ascii"))
    finally:
        os.close(fd)


def parse_steal_ms(stat: str) -> dict[str, float]:
    """Parse the complete lines of /proc/stat; {} if they have no steal column. The resolution is 10 ms."""
    tick_ms = 1000 / os.sysconf("SC_CLK_TCK")
    lines = stat[: stat.rfind("\n") + 1].splitlines()
    each = (line.split() for line in lines if line.startswith("cpu") and not line.startswith("cpu "))
    return {fields[0]: int(fields[_STEAL]) * tick_ms for fields in each if len(fields) > _STEAL}


def steal_delta_ms(before: Mapping[str, float], now: Mapping[str, float]) -> dict[str, float]:
    """Return the steal time between two readings, for each CPU that had any."""
    taken = {name: stolen - before.get(name, stolen) for name, stolen in now.items()}
    return {name: ms for name, ms in taken.items() if ms > 0}
