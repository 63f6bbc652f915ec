"""Starts a drill's load at a packet rate that leaves enough CPU time for the cluster.

All hosts of a lab share one machine. On a small or slow machine, a high packet rate can use all CPU time. The databases
and agents then stall, and the drill measures the machine instead of the cluster.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable
from pathlib import Path

from ovenbird_lab.drill.load.load import Load

SLOWEST_MS = 40.0
"""Maximum packet interval of a stream. With fewer packets, gaps are too imprecise."""
MIN_IDLE = 0.3
"""Minimum idle fraction. The failover needs CPU time too, and hypervisors throttle a fully loaded virtual machine."""
SAMPLE_S = 1.0
FLOW_TIMEOUT_S = 30.0


def start_load(
    stack: contextlib.ExitStack, make: Callable[[float], Load], spacing_ms: float, progress: Callable[[str], None]
) -> tuple[Load, tuple[str, ...]]:
    """Start the load and return it, together with the streams that got no reply in time. `stack` stops the load.

    While the machine has too little idle time, the load is restarted at half the packet rate.
    """
    while True:
        with contextlib.ExitStack() as own:
            load = own.enter_context(make(spacing_ms))
            silent = load.wait_flowing(timeout_s=FLOW_TIMEOUT_S)
            if spacing_ms >= SLOWEST_MS or idle_share(SAMPLE_S) >= MIN_IDLE:
                stack.push(own.pop_all())
                return load, silent
        spacing_ms *= 2
        progress(f"the load saturates this machine; reducing it to one packet every {spacing_ms:g} ms")


def idle_share(during_s: float) -> float:
    """Return the fraction of time that the machine's CPUs were idle (proc(5), /proc/stat)."""
    began_s, before_s = time.monotonic(), _idle_s()
    time.sleep(during_s)
    return (_idle_s() - before_s) / ((time.monotonic() - began_s) * (os.cpu_count() or 1))


def _idle_s() -> float:
    fields = Path("/proc/stat").read_text(encoding="ascii").split(maxsplit=6)
    return (int(fields[4]) + int(fields[5])) / os.sysconf("SC_CLK_TCK")
