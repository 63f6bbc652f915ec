"""Whether this host's agent is to leave alone what somebody works on. One for the process, which is one host's agent.

It ends by the clock, also when nobody can be asked any more.
"""

from __future__ import annotations

import asyncio
import time

POLL_S = 0.5


class RepairPause:
    """A time in which nothing is put right."""

    def __init__(self) -> None:
        self.until_s = 0
        """Unix seconds."""

    @property
    def is_active(self) -> bool:
        """Whether it lasts."""
        return time.time() < self.until_s

    async def wait_until_over(self) -> None:
        """Return when it does not."""
        while self.is_active:
            await asyncio.sleep(POLL_S)


repair_pause = RepairPause()
