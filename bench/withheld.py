"""Finds the periods in which the machine runs nothing on one of its CPUs, not even the highest real-time priority.

A hypervisor can withhold a CPU for 100 ms at a time. Every packet that waits for a process on that CPU is then late,
whatever the lab does. Steal time shows how long that was in total, but not when.

    python -I withheld.py CPU      prints "START_NS END_NS" for each period, once its input is readable
"""

import os
import select
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from itertools import batched

from ovenbird.process.system.cpu_time import stolen_ms

TICK_S = 0.005
SHORTEST_NS = 20_000_000
"""Shorter delays can be the kernel's own."""

type Period = tuple[int, int]
"""The start and the end in Unix nanoseconds."""


@contextmanager
def withheld_periods() -> Iterator[list[Period]]:
    """Watch all CPUs. The list is filled when the block ends. It needs root."""
    periods: list[Period] = []
    before_ms, watchers = stolen_ms(), {}
    with ExitStack() as stack:
        for cpu in os.sched_getaffinity(0):
            argv = [sys.executable, "-I", __file__, str(cpu)]
            process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            watchers[f"cpu{cpu}"] = stack.enter_context(process)
        yield periods
        for name, watcher in watchers.items():
            found = batched(map(int, watcher.communicate(b"\n")[0].split()), 2, strict=True)
            assert watcher.returncode == 0, f"{name} was not watched"
            periods += within_steal_time(found, round((stolen_ms()[name] - before_ms[name]) * 1e6))


def within_steal_time(periods: Iterable[Sequence[int]], stolen_ns: int) -> Iterator[Period]:
    """Yield the periods, longest first, as far as a CPU's steal time explains them. The kernel has caused the rest."""
    for first_ns, last_ns in sorted(periods, key=lambda period: period[0] - period[1]):
        if stolen_ns > 0:
            yield first_ns, min(last_ns, first_ns + stolen_ns)
        stolen_ns -= last_ns - first_ns


def overlap_ns(periods: Iterable[Period], start_ns: int, end_ns: int) -> int:
    """Return how much of a window lies in at least one of the periods."""
    total_ns, reached_ns = 0, start_ns
    for first_ns, last_ns in sorted(periods):
        total_ns += max(0, min(last_ns, end_ns) - max(first_ns, reached_ns))
        reached_ns = max(reached_ns, last_ns)
    return total_ns


def _watch(cpu: int) -> None:
    os.sched_setaffinity(0, {cpu})
    os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(os.sched_get_priority_max(os.SCHED_FIFO)))
    periods, awake_ns = [], time.time_ns()
    while not select.select([sys.stdin], [], [], TICK_S)[0]:
        due_ns, awake_ns = awake_ns + round(TICK_S * 1e9), time.time_ns()
        if awake_ns - due_ns >= SHORTEST_NS:
            periods.append(f"{due_ns} {awake_ns}")
    print(*periods, sep="\n")


if __name__ == "__main__":
    _watch(int(sys.argv[1]))
