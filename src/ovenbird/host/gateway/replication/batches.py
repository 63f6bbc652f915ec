"""Divides long work, so that the agent's other tasks run in between."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable
from itertools import islice
from typing import TypeVar

T = TypeVar("T")


async def batches(items: Iterable[T], size: int) -> AsyncIterator[list[T]]:
    """Yield lists of at most `size` items. The last one, and so the only one, is not followed by a pause."""
    remaining = iter(items)
    while batch := list(islice(remaining, size)):
        yield batch
        if len(batch) == size:
            await asyncio.sleep(0)


async def run_steps(steps: Iterable[None]) -> None:
    """Run a generator whose steps take a few microseconds each."""
    async for _ in batches(steps, 1000):
        pass
