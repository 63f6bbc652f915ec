"""Polls for a result with a deadline instead of sleeping, and reports the last result on a timeout."""

import asyncio
import inspect
import os
import socket
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from ovenbird.process.waiting import attempts

DEADLINE_FACTOR = 3.0
"""Deadlines are multiplied by this for busy machines. Only failing checks wait that long."""


def exactly(limit_s: float) -> float:
    """Return the `within_s` for a time that the manual promises, which must not be extended."""
    return limit_s / DEADLINE_FACTOR


async def eventually[T](check: Callable[[], T | Awaitable[T]], *, within_s: float, every_s: float = 0.05) -> T:
    """Return the first truthy result of `check`.

    Fails if it is still falsy or raises AssertionError at the deadline.
    """
    deadline_s = time.monotonic() + DEADLINE_FACTOR * within_s
    while True:
        last: Any = None
        try:
            found = check()
            last = await found if inspect.isawaitable(found) else found
            if last:
                return last
        except AssertionError as error:
            last = error
        if time.monotonic() > deadline_s:
            raise AssertionError(f"condition not met within {DEADLINE_FACTOR * within_s} s; last: {last!r}")
        await asyncio.sleep(every_s)


def eventually_sync[T](check: Callable[[], T], *, within_s: float, every_s: float = 0.05) -> T:
    """Like `eventually`, for code without an event loop."""
    deadline_s = time.monotonic() + DEADLINE_FACTOR * within_s
    while True:
        last: Any = None
        try:
            last = check()
            if last:
                return last
        except AssertionError as error:
            last = error
        if time.monotonic() > deadline_s:
            raise AssertionError(f"condition not met within {DEADLINE_FACTOR * within_s} s; last: {last!r}")
        time.sleep(every_s)


def stays_true(check: Callable[[], object], *, for_s: float, every_s: float = 0.5) -> None:
    """Fail as soon as `check` is falsy within this time."""
    for _ in attempts(for_s, every_s):
        assert check(), "the condition no longer holds"


def is_listening(path: Path) -> bool:
    """Return whether a Unix socket accepts connections. Its file exists before that, and may remain after it."""
    try:
        # The path may be too long for a socket address.
        descriptor = os.open(path, os.O_PATH)
    except FileNotFoundError:
        return False
    try:
        with socket.socket(socket.AF_UNIX) as client:
            client.setblocking(False)
            return client.connect_ex(f"/proc/self/fd/{descriptor}") == 0
    finally:
        os.close(descriptor)


def complete_lines(file: Path) -> list[str]:
    """Return the lines of a file that a process is writing, without a last one that is incomplete."""
    return file.read_bytes().rpartition(b"\n")[0].decode().splitlines()
