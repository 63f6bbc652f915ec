"""Timeouts for work that grows with the data: they count only the time in which no process is working on it."""

import asyncio
import logging
import socket
import struct
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import asynccontextmanager, suppress

from ovenbird.model.cluster import Database
from ovenbird.model.layout import Layout
from ovenbird.plan.repairs.activity import WORKING_STATES
from ovenbird.process import procfs
from ovenbird.process.waiting import progress_display

PROGRESS = "work.in_progress"
MAX_TICK_S, MIN_TICKS = 0.5, 4
SHOW_EVERY_S = 15.0
Workers = Callable[[], Iterable[int]]
"""Returns the pids of the processes that may be doing the work."""

_log = logging.getLogger(__name__)


def show_progress(text: str) -> None:
    """Tell the user of a command, or else the log, what is being waited for."""
    if (display := progress_display.get()) is not None:
        display(text)
    else:
        _log.info(PROGRESS, extra={"what": text})


def working_process(workers: Workers) -> int | None:
    """Return the pid of a worker that computes, or waits for a CPU or a disk, at this moment."""
    return next((pid for pid in workers() if WORKING_STATES.intersection(procfs.thread_states(pid))), None)


@asynccontextmanager
async def idle_timeout(idle_s: float, workers: Workers) -> AsyncIterator[None]:
    """Like `asyncio.timeout`, without the time in which a worker computes or waits for a CPU or a disk.

    Nor does the time count by which this process itself is late.
    """
    loop, tick_s = asyncio.get_running_loop(), min(MAX_TICK_S, idle_s / MIN_TICKS)
    began_s = shown_s = loop.time()
    timer: asyncio.TimerHandle

    def tick() -> None:
        nonlocal idle_s, shown_s, timer
        working = working_process(workers)
        if working is None:
            idle_s -= tick_s
        if idle_s <= 0:
            timeout.reschedule(loop.time())
            return
        timer = loop.call_later(tick_s, tick)
        if working is not None and loop.time() - shown_s >= SHOW_EVERY_S:
            shown_s = loop.time()
            show_progress(f"after {shown_s - began_s:.0f} s, {procfs.describe(working)}")

    async with asyncio.timeout(None) as timeout:
        timer = loop.call_later(tick_s, tick)
        try:
            yield
        finally:
            timer.cancel()


def server_at(remote: str) -> Workers:
    """Return the server that listens on an OVSDB remote, if that is a Unix socket."""
    pids = []
    if remote.startswith("unix:"):
        with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as probe:
            probe.connect(remote.removeprefix("unix:"))
            pids.append(struct.unpack("3i", probe.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[0])
    return lambda: pids


def database_workers(layout: Layout) -> Workers:
    """Return this host's database servers, and the commands that its agent is running."""

    def find() -> Iterator[int]:
        for file in (layout.database_run(database).with_suffix(".pid") for database in Database):
            with suppress(OSError, ValueError):
                yield int(file.read_bytes())
        with suppress(OSError, ValueError):
            yield from list(procfs.with_descendants(int(layout.agent_pidfile.read_bytes())))[1:]

    return find
