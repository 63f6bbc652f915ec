"""Runs work apart from its caller, side by side, or in batches."""

import asyncio
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable
from concurrent.futures import Future
from itertools import batched


async def in_detached_thread[**P, T](function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Call a function that waits for another host or process, and that need not finish.

    Unlike with `asyncio.to_thread`, the event loop and the process end without waiting for the thread.
    """
    result = Future[T]()

    def call() -> None:
        if not result.set_running_or_notify_cancel():
            return
        try:
            result.set_result(function(*args, **kwargs))
        except Exception as error:
            result.set_exception(error)

    threading.Thread(target=call, daemon=True).start()
    return await asyncio.wrap_future(result)


async def run_together(*loops: Callable[[], Coroutine[None, None, None]]) -> None:
    """Run the loops until all finish or one fails. Raises `ExceptionGroup`, as a `TaskGroup` does."""
    async with asyncio.TaskGroup() as group:
        for loop in loops:
            group.create_task(loop())


async def first_of[T](*works: Awaitable[T]) -> T:
    """Wait until one of them ends, cancel the others, and return its result or raise its error."""
    running = [asyncio.ensure_future(work) for work in works]
    try:
        ended, _ = await asyncio.wait(running, return_when=asyncio.FIRST_COMPLETED)
        results = [each.result() for each in running if each in ended]
        return results[0]
    finally:
        for each in running:
            each.cancel()
        await asyncio.wait(running)


async def batches[T](items: Iterable[T], size: int) -> AsyncIterator[tuple[T, ...]]:
    """Yield batches of at most `size` items, and let other tasks run after each full one."""
    for batch in batched(items, size, strict=False):
        yield batch
        if len(batch) == size:
            await asyncio.sleep(0)


async def run_steps(steps: Iterable[None]) -> None:
    """Run a generator whose steps take a few microseconds each."""
    async for _ in batches(steps, 1000):
        pass
