"""Runs work whose failure the caller outlives.

In Debian 12's Python (3.11.2) a `TaskGroup` that fails leaves its task marked as cancelled. The next `asyncio.timeout`
there raises `CancelledError` in place of `TimeoutError`, and the task ends without a word.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine


async def in_own_task(work: Awaitable[None]) -> None:
    """Await it in a task that nobody uses afterwards. Its errors come out, and a cancellation goes in."""
    await asyncio.ensure_future(work)


async def run_together(*loops: Callable[[], Coroutine[None, None, None]]) -> None:
    """Run them until all are done or one fails. Raises `ExceptionGroup`, as a `TaskGroup` does."""

    async def grouped() -> None:
        async with asyncio.TaskGroup() as group:
            for loop in loops:
                group.create_task(loop())

    await in_own_task(grouped())
