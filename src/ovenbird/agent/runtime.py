"""The agent as a process: its log format, its event loop, its signals, and systemd's watchdog."""

import asyncio
import contextlib
import json
import logging
import math
import os
import random
import signal
import socket
import sys
from collections.abc import Callable, Coroutine, Mapping
from contextvars import Context
from datetime import UTC, datetime
from typing import Any, Self, TextIO

from ovenbird.process.system.journal import Event, JournalHandler

_STANDARD = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime", "taskName", "structured"}


class JsonLines(logging.Formatter):
    """Formats a log record. The caller's `extra` values become the event's fields."""

    def __init__(self, node: str) -> None:
        super().__init__()
        self._node = node

    def format(self, record: logging.LogRecord) -> str:
        """Return one line of JSON."""
        at = datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds")
        line = {"at": at, "level": record.levelname.lower(), "event": record.getMessage(), "node": self._node}
        line |= _extra(record)
        if record.exc_info:
            line["traceback"] = self.formatException(record.exc_info)
        return json.dumps(line, default=str, ensure_ascii=False)


def event_of(record: logging.LogRecord) -> Event:
    """Return the name and the fields of a record's event. The controller's events bring their own."""
    name, fields = vars(record).get("structured") or (record.getMessage(), _extra(record))
    if record.exc_info:
        fields = {**fields, "traceback": logging.Formatter().formatException(record.exc_info)}
    return name, fields


def _extra(record: logging.LogRecord) -> dict[str, Any]:
    return {key: value for key, value in vars(record).items() if key not in _STANDARD}


def _is_journal(stream: TextIO) -> bool:
    """Whether a stream leads to the journal. The variable alone is inherited by programs that log elsewhere."""
    if not (journal := os.environ.get("JOURNAL_STREAM")):
        return False
    status = os.fstat(stream.fileno())
    return journal == f"{status.st_dev}:{status.st_ino}"


def start_logging(node: str, *, verbose: bool = False) -> None:
    """Log Ovenbird's events and other packages' warnings: to the journal, or else as JSON to standard error."""
    handler = JournalHandler(event_of) if _is_journal(sys.stderr) else logging.StreamHandler(sys.stderr)
    handler.setFormatter(JsonLines(node))
    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel(logging.WARNING)
    logging.getLogger("ovenbird").setLevel(logging.DEBUG if verbose else logging.INFO)


LONG_S, TICK_S, EARLY_S = 1.0, 0.5, 0.05
"""A delay of at least `LONG_S` ends at a tick. It may end `EARLY_S` early, so that a periodic task keeps its period."""


class CoalescingLoop(asyncio.SelectorEventLoop):
    """For compute hosts, on which no failover waits for a long timer. `asyncio.timeout` stays exact."""

    def __init__(self) -> None:
        super().__init__()
        self._phase_s = random.uniform(0, TICK_S)  # hosts must not send their requests in step

    def call_later(
        self, delay: float, callback: Callable[..., object], *args: object, context: Context | None = None
    ) -> asyncio.TimerHandle:
        """Schedule a callback, as `asyncio.sleep` does."""
        when_s = self.time() + delay
        if delay >= LONG_S:
            when_s = self._phase_s + TICK_S * math.ceil((when_s - EARLY_S - self._phase_s) / TICK_S)
        return self.call_at(when_s, callback, *args, context=context)


class StopSignals:
    """Catches SIGTERM and SIGINT across event loops. A loop's own handler loses a signal when that loop closes."""

    def __init__(self) -> None:
        self.has_received = False
        self._notify: Callable[[], object] = lambda: None

    def __enter__(self) -> Self:
        self._previous = {number: signal.signal(number, self._receive) for number in (signal.SIGTERM, signal.SIGINT)}
        return self

    def __exit__(self, *_: object) -> None:
        for number, handler in self._previous.items():
            signal.signal(number, handler)

    def event(self, loop: asyncio.AbstractEventLoop) -> asyncio.Event:
        """Return an event for this loop that a signal sets, even an earlier one."""
        received = asyncio.Event()
        self._notify = lambda: loop.call_soon_threadsafe(received.set)
        if self.has_received:
            received.set()
        return received

    def _receive(self, *_: object) -> None:
        self.has_received = True
        with contextlib.suppress(RuntimeError):  # the loop is closed
            self._notify()


async def run_with_watchdog[T](work: Coroutine[Any, Any, T], environ: Mapping[str, str] = os.environ) -> T:
    """Run a coroutine and send watchdog keep-alives (sd_notify(3)) until it finishes.

    systemd restarts an agent whose event loop hangs; the daemons keep running. Without systemd, nothing is sent.
    """
    keepalives = asyncio.create_task(_send_keepalives(environ), name="alive")
    try:
        return await work
    finally:
        keepalives.cancel()
        await asyncio.gather(keepalives, return_exceptions=True)


async def _send_keepalives(environ: Mapping[str, str]) -> None:
    address, limit_us = environ.get("NOTIFY_SOCKET", ""), int(environ.get("WATCHDOG_USEC") or 0)
    if not address or not limit_us or environ.get("WATCHDOG_PID", str(os.getpid())) != str(os.getpid()):
        return
    name = f"\0{address[1:]}" if address.startswith("@") else address  # abstract socket
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as systemd:
        systemd.setblocking(False)
        while True:
            with contextlib.suppress(OSError):  # the next keep-alive is sent well before the watchdog expires
                systemd.sendto(b"WATCHDOG=1", name)
            await asyncio.sleep(limit_us / 1e6 / 4)
