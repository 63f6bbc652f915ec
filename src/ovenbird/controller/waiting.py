"""Waits for a condition on state that usually, but not always, sends a notification when it changes.

Connecting and disconnecting change no content, so waiters also poll.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable

POLL_S = 0.05
"""Also determines how quickly writers notice a new leader of the Ovenbird database."""


class ChangeNotifier:
    """Wakes all waiters when `notify` is called."""

    def __init__(self) -> None:
        self._next = asyncio.Event()

    def notify(self) -> None:
        """Make all waiters check their condition again."""
        event, self._next = self._next, asyncio.Event()
        event.set()

    async def next_change(self) -> None:
        """Wait for the next notification."""
        await self._next.wait()

    async def wait_for(self, condition: Callable[[], bool], *, timeout_s: float) -> None:
        """Wait until the condition holds. Raises TimeoutError."""
        async with asyncio.timeout(max(0.0, timeout_s)):
            while not condition():
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(POLL_S):
                        await self._next.wait()
