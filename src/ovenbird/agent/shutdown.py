"""Before a host is switched off in order, it hands over what it carries and leads, while all others still hear it.

The order is a file below /run, so that it ends with the host; a shutdown that is called off takes it away. That the
host is about to leave is one of its facts: the acting controller then treats it as a drained gateway.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable

from ovenbird.central.active_backup import ActiveBackupTier
from ovenbird.central.tier import CentralTier
from ovenbird.model.layout import Layout

HANDED_OVER = "host.handed_over"
POLL_S = 0.2
HANDOVER_TIMEOUT_S = 5.0
"""Routers that nobody takes for so long stay here to the end."""
HANDOVER_SETTLE_S = 0.6
"""The last of them has left so long ago: hosts send to its new gateway by now."""

_log = logging.getLogger(__name__)


class Shutdown:
    """Watches for the order, and carries it out."""

    def __init__(self, layout: Layout, tier: CentralTier | ActiveBackupTier | None, news: asyncio.Event) -> None:
        """`news` has the facts looked at anew."""
        self._layout = layout
        self._tier = tier
        self._news = news
        self.active_ports: Callable[[], int] = lambda: 0
        """How many routers this host carries; set by a gateway's parts."""
        self.is_pending = False
        """Whether the host is about to be switched off."""

    async def run(self) -> None:
        """Watch until cancelled."""
        order, answer = self._layout.shutdown_request, self._layout.handed_over
        while True:
            if order.exists() != self.is_pending:
                self.is_pending = not self.is_pending
                self._news.set()
                if self.is_pending:
                    began_s = time.monotonic()
                    kept = await self._wait_for_handover()
                    if self._tier is not None:
                        await self._tier.transfer_all_leadership()
                    answer.touch()
                    took_ms = round(1000 * (time.monotonic() - began_s))
                    _log.info(HANDED_OVER, extra={"routers_kept": kept, "took_ms": took_ms})
                else:
                    answer.unlink(missing_ok=True)
            await asyncio.sleep(POLL_S)

    async def _wait_for_handover(self) -> int:
        """Wait until others carry this host's routers, or nobody takes any more of them; return how many are left."""
        left = self.active_ports()
        changed_s = time.monotonic()
        while time.monotonic() - changed_s < (HANDOVER_TIMEOUT_S if left else HANDOVER_SETTLE_S):
            await asyncio.sleep(POLL_S)
            if (now := self.active_ports()) != left:
                left, changed_s = now, time.monotonic()
        return left
