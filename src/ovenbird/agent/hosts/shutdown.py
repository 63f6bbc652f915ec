"""Hands over a host's gateway ports and database leadership before a clean shutdown, while it is still reachable.

The request is a file below /run, so it does not survive a reboot; cancelling the shutdown removes it. The host report
announces the shutdown, and the active controller then treats the host as a drained gateway.
"""

import asyncio
import logging
import time
from collections.abc import Callable

from ovenbird.central.tier import Tier
from ovenbird.model.layout import Layout
from ovenbird.plan.gateways.order.waiting_moves import BATCH_SIZE

HANDED_OVER = "host.handed_over"
POLL_S, RELAXED_POLL_S = 0.2, 1.0
HANDOVER_TIMEOUT_S = 5.0
"""If no router moves for this long, the remaining ones stay on this host until it shuts down."""
NEXT_GROUP_TIMEOUT_S = 20.0
"""The same between groups of routers, because the hosts compute their flows before the next group moves."""
MAX_HANDOVER_S = 45.0
"""Leaves time to transfer the databases' leadership before the shutdown stops waiting."""
HANDOVER_SETTLE_S = 0.6
"""Time to wait after the last router has moved, so that all hosts send to its new gateway."""

_log = logging.getLogger(__name__)


class Shutdown:
    """Watches for a shutdown request and performs the handover."""

    def __init__(
        self,
        layout: Layout,
        tier: Tier | None,
        news: asyncio.Event,
        *,
        is_urgent: bool = True,
    ) -> None:
        """`news` triggers a new host report. `is_urgent` is whether this host may have anything to hand over."""
        self._poll_s = POLL_S if is_urgent else RELAXED_POLL_S
        self._layout = layout
        self._tier = tier
        self._news = news
        self.active_ports: Callable[[], int] = lambda: 0
        """Counts the gateway ports that are active on this host; set by the gateway tasks."""
        self.is_moving: Callable[[], bool] = lambda: False
        """Whether a planned move from this host is in progress; set by the gateway tasks."""
        self.is_pending = False
        """Whether the host is about to shut down."""

    async def run(self) -> None:
        """Watch until cancelled."""
        request, answer = self._layout.shutdown_request, self._layout.handed_over
        while True:
            if request.exists() != self.is_pending:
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
            await asyncio.sleep(self._poll_s)

    async def _wait_for_handover(self) -> int:
        """Wait until this host's routers have moved, or stop moving. Return how many remain."""
        left = at_first = self.active_ports()
        began_s = changed_s = time.monotonic()
        while time.monotonic() < min(changed_s + _patience_s(at_first, left), began_s + MAX_HANDOVER_S):
            await asyncio.sleep(POLL_S)
            if (now := self.active_ports()) != left or self.is_moving():
                left, changed_s = now, time.monotonic()
        return left


def _patience_s(at_first: int, left: int) -> float:
    if not left:
        return HANDOVER_SETTLE_S
    return NEXT_GROUP_TIMEOUT_S if at_first > max(left, BATCH_SIZE) else HANDOVER_TIMEOUT_S
