"""Records CPU steal time during a drill, which is time that the hypervisor withheld a CPU from this machine.

This observer only reads.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping

from ovenbird.process.system.steal_time import steal_delta_ms, stolen_ms
from ovenbird_lab.drill.record.outage import NS_PER_MS
from ovenbird_lab.drill.record.record import CPU_STEAL, Event

SAMPLE_S = 0.05
MIN_REPORTED_MS = 20.0
"""Smaller values are not reported, because the counter advances in steps of 10 ms."""


def steal_events(taken: Mapping[str, float], before_ns: int, at_ns: int) -> list[Event]:
    """Return an event for each CPU with significant steal time between two samples. `taken` is in ms per CPU."""
    return [
        Event(
            at_ns=at_ns,
            kind=CPU_STEAL,
            subject=name,
            what=f"the hypervisor withheld {name} for {ms:.0f} ms (steal time)",
            data={"ms": ms, "between_ms": round((at_ns - before_ns) / NS_PER_MS, 1)},
        )
        for name, ms in taken.items()
        if ms >= MIN_REPORTED_MS
    ]


async def watch(on_event: Callable[[Event], None]) -> None:
    """Sample until cancelled."""
    before, before_ns = stolen_ms(), time.time_ns()
    while True:
        await asyncio.sleep(SAMPLE_S)
        now, now_ns = stolen_ms(), time.time_ns()
        for event in steal_events(steal_delta_ms(before, now), before_ns, now_ns):
            on_event(event)
        before, before_ns = now, now_ns
