"""Finds the periods in which the machine runs nothing on one of its CPUs, not even the highest real-time priority.

A hypervisor can withhold a CPU for 100 ms at a time. Every packet that waits for a process on that CPU is then late,
whatever the lab does. Steal time shows the same, but not when it began and ended.

    python -I withheld.py CPU      prints "START_NS END_NS" for each period, until its input is closed
"""

import os
import select
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager

TICK_S = 0.005
SHORTEST_NS = 20_000_000
"""Shorter delays can be the kernel's own."""

type Period = tuple[int, int]
"""The start and the end in Unix nanoseconds."""


@contextmanager
def withheld_periods() -> Iterator[list[Period]]:
    """Watch all CPUs. The list is filled when the block ends. It needs root."""
    periods: list[Period] = []
    with ExitStack() as stack:
        watchers = [
            stack.enter_context(
                subprocess.Popen(
                    [sys.executable, "-I", __file__, str(cpu)], stdin=subprocess.PIPE, stdout=subprocess.PIPE
                )
            )
            for cpu in os.sched_getaffinity(0)
        ]
        yield periods
        for watcher in watchers:
            times_ns = map(int, watcher.communicate()[0].split())
            periods += zip(times_ns, times_ns, strict=True)
            assert watcher.returncode == 0, "a CPU was not watched"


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
