"""Lets callers that arrive at about the same time share one run of a costly function."""

import asyncio
from collections.abc import Callable, Coroutine


class SharedRuns[T]:
    """A caller gets the result of a run that began after its call, so it sees everything that has happened before.

    A run begins when the previous one has ended, or after `max_delay_s` if that one is slow.
    """

    def __init__(self, compute: Callable[[], Coroutine[None, None, T]], *, max_delay_s: float) -> None:
        self._compute = compute
        self._max_delay_s = max_delay_s
        self._latest: asyncio.Task[T] | None = None
        self._has_begun = True

    async def result(self) -> T:
        """Return the result of the next run, or raise its exception."""
        if self._latest is None or self._has_begun:
            self._has_begun = False
            self._latest = asyncio.create_task(self._run(self._latest))
        return await asyncio.shield(self._latest)

    async def _run(self, previous: asyncio.Task[T] | None) -> T:
        try:
            if previous is not None and not previous.done():
                await asyncio.wait([previous], timeout=self._max_delay_s)
        finally:
            self._has_begun = True
        return await self._compute()
