"""Waits for a condition on state that usually, but not always, sends a notification when it changes.

Connecting and disconnecting change no content, so waiters also poll.
"""

import asyncio
from collections.abc import Callable

from ovenbird.ovsdb.signal import Signal
from ovenbird.process.waiting import wait_event

POLL_S = 0.05
"""Also determines how quickly writers notice a new leader of the Ovenbird database."""


class ChangeNotifier:
    """Wakes all waiters when `notify` is called."""

    def __init__(self) -> None:
        self._changed = Signal()

    def notify(self) -> None:
        """Make all waiters check their condition again."""
        self._changed.fire()

    async def next_change(self) -> None:
        """Wait for the next notification."""
        await self._changed.wait()

    async def wait_for(self, condition: Callable[[], bool], *, timeout_s: float) -> None:
        """Wait until the condition holds. Raises TimeoutError."""
        async with asyncio.timeout(max(0.0, timeout_s)):
            while not condition():
                await wait_event(self._changed, POLL_S)
