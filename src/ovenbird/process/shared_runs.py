"""Lets callers that arrive at about the same time share one run of a costly function."""

import asyncio
import math
import time
from collections.abc import Callable, Coroutine


class SharedRuns[T]:
    """A run begins when the previous one has ended, or after `max_delay_s`. At most two runs overlap."""

    def __init__(self, compute: Callable[[], Coroutine[None, None, T]], *, max_delay_s: float | None = None) -> None:
        self._compute = compute
        self._max_delay_s = max_delay_s
        self._latest: asyncio.Task[T] | None = None
        self._slots = asyncio.Semaphore(2)
        self._has_begun = True
        self._ended_s = -math.inf
        """When the latest run succeeded. It is infinite while that one runs."""

    async def result(self) -> T:
        """Return the result of a run that begins after this call, and so sees everything that has happened before."""
        return await asyncio.shield(self.request())

    async def recent_result(self, max_age_s: float) -> T:
        """Return the result of the latest run, unless that one has failed or ended more than `max_age_s` ago."""
        is_recent = time.monotonic() - self._ended_s < max_age_s
        return await asyncio.shield(self._latest if self._latest and is_recent else self.request())

    def request(self) -> asyncio.Task[T]:
        """Return the next run, without waiting for it."""
        if self._latest is None or self._has_begun:
            self._has_begun, self._ended_s = False, math.inf
            self._latest = asyncio.create_task(self._run(self._latest))
            self._latest.add_done_callback(self._note_end)
        return self._latest

    async def _run(self, previous: asyncio.Task[T] | None) -> T:
        try:
            if previous is not None and not previous.done():
                await asyncio.wait([previous], timeout=self._max_delay_s)
            await self._slots.acquire()
        finally:
            self._has_begun = True
        try:
            return await self._compute()
        finally:
            self._slots.release()

    def _note_end(self, run: asyncio.Task[T]) -> None:
        has_failed = run.cancelled() or run.exception() is not None  # it may fail after all its callers have given up
        if run is self._latest:
            self._ended_s = -math.inf if has_failed else time.monotonic()


class PromptRuns[T]:
    """Returns the previous result of a function while its next run is slow. It serves one caller."""

    def __init__(
        self, compute: Callable[[], Coroutine[None, None, T]], on_news: Callable[[], None], *, max_age_s: float
    ) -> None:
        """`on_news` is called when a late run is worth another call. A run older than `max_age_s` is awaited."""
        self._compute = compute
        self._on_news = on_news
        self._max_age_s = max_age_s
        self._running: asyncio.Task[T] | None = None
        self._previous: asyncio.Task[T] | None = None
        self._began_s = -math.inf
        self._is_joined = False
        """Whether the running one began before the latest call, and so may have missed something."""

    async def result(self, wait_s: float) -> T:
        """Return the result of a run if it ends within `wait_s`, and otherwise that of the last one that has ended."""
        if (late := self._running) is not None and late.done():
            self._running, self._previous = None, None if late.cancelled() or late.exception() else late
        self._is_joined = self._running is not None
        if self._running is None:
            self._running, self._began_s = asyncio.create_task(self._compute()), time.monotonic()
        running, previous = self._running, self._previous
        running.remove_done_callback(self._note_late_end)
        may_be_late = previous is not None and time.monotonic() - self._began_s < self._max_age_s
        await asyncio.wait([running], timeout=wait_s if may_be_late else None)
        if previous is None or running.done():
            return running.result()
        running.add_done_callback(self._note_late_end)
        return previous.result()

    def _note_late_end(self, run: asyncio.Task[T]) -> None:
        if run.cancelled() or self._previous is None:
            return
        if run.exception() or self._is_joined or run.result() != self._previous.result():
            self._on_news()
