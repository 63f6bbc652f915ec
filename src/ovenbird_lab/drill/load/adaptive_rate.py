"""Starts a drill's load so that the machine has time left for the cluster under it.

A lab's hosts share one machine. Where that is small or slow, dense packets alone take all of it: databases and agents
stand still then, and the drill measures the machine.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable
from pathlib import Path

from ovenbird_lab.drill.load.load import Load

SLOWEST_MS = 40.0
"""Between two packets of a stream: with fewer a gap says too little."""
MIN_IDLE = 0.3
"""What the fault sets off needs time, too, and a virtual machine that takes all it may is stopped by its host."""
SAMPLE_S = 1.0
FLOW_TIMEOUT_S = 30.0


def start_load(
    stack: contextlib.ExitStack, make: Callable[[float], Load], spacing_ms: float, progress: Callable[[str], None]
) -> tuple[Load, tuple[str, ...]]:
    """Return the load, which flows by now and ends with `stack`, and its streams that had no answer in time.

    It starts anew with half as many packets for as long as it leaves the machine no time.
    """
    while True:
        with contextlib.ExitStack() as own:
            load = own.enter_context(make(spacing_ms))
            silent = load.wait_flowing(timeout_s=FLOW_TIMEOUT_S)
            if spacing_ms >= SLOWEST_MS or idle_share(SAMPLE_S) >= MIN_IDLE:
                stack.push(own.pop_all())
                return load, silent
        spacing_ms *= 2
        progress(f"the load takes all of this machine: now a packet every {spacing_ms:g} ms")


def idle_share(during_s: float) -> float:
    """Return which part of its time the machine had nothing to do (proc(5), /proc/stat)."""
    began_s, before_s = time.monotonic(), _idle_s()
    time.sleep(during_s)
    return (_idle_s() - before_s) / ((time.monotonic() - began_s) * (os.cpu_count() or 1))


def _idle_s() -> float:
    fields = Path("/proc/stat").read_text(encoding="ascii").split(maxsplit=6)
    return (int(fields[4]) + int(fields[5])) / os.sysconf("SC_CLK_TCK")
