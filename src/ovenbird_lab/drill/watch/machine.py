"""Records what the machine itself did to a drill: steal time, and drops from full receive queues."""

import asyncio
import contextlib
import re
import time
from collections.abc import Callable, Mapping

from ovenbird.model.errors import OvenbirdError
from ovenbird.process.system.cpu_time import steal_delta_ms, stolen_ms
from ovenbird_lab.drill.record.outage import NS_PER_MS
from ovenbird_lab.drill.record.record import CPU_STEAL, Event
from ovenbird_lab.lab.lab import Lab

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


COMMAND = ("ss", "--packet", "--memory", "--numeric", "--no-header")
COMMAND_TIMEOUT_S = 5.0
_DROPPED = re.compile(r"skmem:\([^)]*,d(\d+)\)")


def queue_drops(lab: Lab) -> dict[str, int]:
    """Return the total number of packets dropped from full queues, for each running node.

    A lab's switches run in userspace and read packets from sockets with a small queue (208 KiB, about 90 full packets).
    If a burst arrives while a switch waits for a CPU, for example from the control plane, the queue overflows and
    workload packets are dropped. The kernel counts these drops per socket (ss(8), "d" in skmem).
    """
    found = {}
    for name, node in lab.nodes.items():
        if node.spec is not None and node.spec.has_uplink:
            with contextlib.suppress(OvenbirdError):
                done = node.run(COMMAND, timeout_s=COMMAND_TIMEOUT_S)
                found[name] = sum(map(int, _DROPPED.findall(done.stdout)))
    return found


def since(before: Mapping[str, int], after: Mapping[str, int]) -> dict[str, int]:
    """Return the increase between two readings. The counter of a restarted switch starts from 0."""
    grown = {
        name: count - before.get(name, 0) if count >= before.get(name, 0) else count for name, count in after.items()
    }
    return {name: count for name, count in grown.items() if count}
