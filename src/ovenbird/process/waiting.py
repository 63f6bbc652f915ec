"""Polls with a deadline, and waits for an event with a timeout.

A poll is a loop over `attempts`, so its body keeps its own variables and exceptions, and what follows the loop is the
timeout:

    for _ in attempts(STOP_S, POLL_S):
        if not is_running():
            return
    raise Timeout(...)

An attempt is never interrupted. To cancel one that hangs, use `asyncio.timeout`.
"""

import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextvars import ContextVar
from typing import Protocol
lazy import asyncio

progress_display: ContextVar[Callable[[str], None] | None] = ContextVar("progress display", default=None)
"""Where a command shows the progress of long work (`process.progress`)."""


class _Deadline:
    def __init__(self, timeout_s: float, *, is_strict: bool) -> None:
        self._at_s, self._is_strict = time.monotonic() + timeout_s, is_strict

    def allows_attempt(self) -> bool:
        return not self._is_strict or time.monotonic() < self._at_s

    def allows_sleep(self) -> bool:
        return self._is_strict or time.monotonic() < self._at_s


def attempts(timeout_s: float, interval_s: float, *, strict: bool = False) -> Iterator[None]:
    """Yield at once, and again `interval_s` after each attempt, until an attempt ends after the deadline.

    So there is at least one attempt, and a process that was suspended looks again before it gives up. With `strict`, no
    attempt begins after the deadline, and there may be none.
    """
    deadline = _Deadline(timeout_s, is_strict=strict)
    while deadline.allows_attempt():
        yield
        if not deadline.allows_sleep():
            return
        time.sleep(interval_s)


def retry[T](
    call: Callable[[], T], errors: type[Exception] | tuple[type[Exception], ...], timeout_s: float, interval_s: float
) -> T:
    """Return the result of the first of `attempts` that raises none of `errors`, or raise the error of the last."""
    for _ in attempts(timeout_s, interval_s):
        try:
            return call()
        except errors as error:
            failure = error
    raise failure


def async_attempts(timeout_s: float, interval_s: float, *, strict: bool = False) -> AsyncIterator[None]:
    """Return `attempts` for `async for`. It suspends the task only between attempts."""
    return _AsyncAttempts(_Deadline(timeout_s, is_strict=strict), interval_s)


class _AsyncAttempts(AsyncIterator[None]):
    """Not a generator, because asyncio starts a task to close each one that a loop leaves early."""

    def __init__(self, deadline: _Deadline, interval_s: float) -> None:
        self._deadline, self._interval_s, self._has_begun = deadline, interval_s, False

    async def __anext__(self) -> None:

        if self._has_begun:
            if not self._deadline.allows_sleep():
                raise StopAsyncIteration
            await asyncio.sleep(self._interval_s)
        self._has_begun = True
        if not self._deadline.allows_attempt():
            raise StopAsyncIteration


class _Event(Protocol):
    async def wait(self) -> object: ...


async def wait_event(event: _Event, timeout_s: float | None) -> bool:
    """Wait until the event is set, and return False if the timeout comes first. The event is not cleared."""
    try:
        async with asyncio.timeout(timeout_s):
            await event.wait()
    except TimeoutError:
        return False
    return True
