"""Gives a drill's load a packet rate that leaves enough CPU time for the cluster.

All hosts of a lab share one machine. On a small or slow machine, a high packet rate can use all CPU time. The databases
and agents then stall, and the drill measures the machine instead of the cluster.
"""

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


def ramp_up(load: Load, spacing_ms: float, progress: Callable[[str], None]) -> tuple[str, ...]:
    """Speed up a load that was started at `SLOWEST_MS`, and return the streams that got no reply in time.

    The probes have real-time priority, so a rate that is too high starves this process. It is therefore tried only when
    the streams are flowing, and halved without a restart while the machine has too little idle time.
    """
    silent = load.wait_flowing(timeout_s=FLOW_TIMEOUT_S)
    load.set_interval(spacing_ms)
    while idle_share(SAMPLE_S) < MIN_IDLE and load.interval_ms < SLOWEST_MS:  # queues drain during the last sample
        load.set_interval(2 * load.interval_ms)
        progress(f"the load saturates this machine; reducing it to one packet every {load.interval_ms:g} ms")
    return silent


def idle_share(during_s: float) -> float:
    """Return the fraction of time that the machine's CPUs were idle (proc(5), /proc/stat)."""
    began_s, before_s = time.monotonic(), _idle_s()
    time.sleep(during_s)
    return (_idle_s() - before_s) / ((time.monotonic() - began_s) * (os.cpu_count() or 1))


def _idle_s() -> float:
    fields = Path("/proc/stat").read_text(encoding="ascii").split(maxsplit=6)
    return (int(fields[4]) + int(fields[5])) / os.sysconf("SC_CLK_TCK")
