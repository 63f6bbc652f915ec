"""Finds the stale flows that a dead or hung ovn-controller has left on this gateway.

Until ovn-controller works again, which can take long in a crash loop, these flows keep answering and forwarding for
routers that are now active elsewhere. Those addresses must be muted. Addresses that no other gateway claims are never
muted: a gateway that forwards without ovn-controller is better than none.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from ovenbird.host.chassis.southbound_rows import SouthboundRows
from ovenbird.host.gateways.announcer import Announcer
from ovenbird.plan.gateway_host.announcing import Announcement
from ovenbird.plan.gateway_host.isolation import STALE_AFTER_S, stale_addresses


class StaleFlows:
    """Tracks the stale flows of one gateway."""

    def __init__(self, name: str, rows: SouthboundRows, announcer: Announcer, works: Callable[[], bool]) -> None:
        """`works` returns whether this host's ovn-controller is believed to be working."""
        self._name = name
        self._rows = rows
        self._announcer = announcer
        self._works = works
        self._since_s: dict[Announcement, float] = {}
        """Address -> when another gateway claimed it (monotonic)."""

    def addresses_to_mute(self) -> frozenset[Announcement]:
        """Return the addresses that must be muted."""
        now_s = time.monotonic()
        works = self._works()
        ports = frozenset() if works else self._rows.claimed_by_others(self._name)
        served = self._announcer.served if ports else frozenset()
        elsewhere = {one for one in served if self._announcer.gateway_port(one) in ports}
        self._since_s = stale_addresses(served, elsewhere, works, self._since_s, now_s)
        return frozenset(one for one, since_s in self._since_s.items() if now_s - since_s >= STALE_AFTER_S)
