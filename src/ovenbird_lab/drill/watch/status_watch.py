"""Samples the cluster's health status while a stream is dead. It does not evaluate the samples.

Computing the status costs CPU time on the central hosts, so no request is made during a normal failover.
"""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator

from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.drill.load.load import Load
from ovenbird_lab.drill.load.testbed import Api
from ovenbird_lab.drill.record.record import STATUS_SAMPLED, Event

DEAD_S = 15.0
"""Sampling starts when a stream has been dead for this long."""
EVERY_S, REQUEST_TIMEOUT_S = 1.0, 5.0


@contextlib.asynccontextmanager
async def status_sampled(load: Load, api: Api, events: list[Event]) -> AsyncIterator[None]:
    """Append a sample to `events` about every second while a stream of the load is dead."""
    task = asyncio.create_task(_watch(load, api, events), name="status watch")
    try:
        yield
    finally:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task


async def _watch(load: Load, api: Api, events: list[Event]) -> None:
    while True:
        silent_s = await asyncio.to_thread(load.longest_silence_s)
        if silent_s >= DEAD_S:
            events.append(await asyncio.to_thread(_sample, api))
        await asyncio.sleep(max(EVERY_S, DEAD_S - silent_s))


def _sample(api: Api) -> Event:
    at_ns = time.time_ns()
    try:
        status = api.get("/v1/status", timeout_s=REQUEST_TIMEOUT_S)
    except OvenbirdError as error:
        verdict, what = "", f"no status: {error.message}"
    else:
        verdict = str(status["verdict"])
        what = "; ".join([verdict.upper(), *(str(reason["message"]) for reason in status.get("reasons", ())[:3])])
    data = {"verdict": verdict, "answered_ns": time.time_ns()}
    return Event(at_ns=at_ns, kind=STATUS_SAMPLED, subject="status", what=what, data=data)
