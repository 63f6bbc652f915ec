"""Has OVN follow machines outside that were replaced behind the same address (`ovenbird.plan.gateways.mac_bindings`).

Only the acting controller writes. SB knows no epoch: each write holds only for the hardware address that was read, so
that a controller which has been replaced without knowing it cannot undo what the next one has put right.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Iterator

from ovenbird.controller.election.leadership import Leadership
from ovenbird.controller.events import NEIGHBOR_MOVED, Events
from ovenbird.controller.gateways.view import GatewayView
from ovenbird.ovsdb import Client, OvsdbError, Replica, Transaction
from ovenbird.plan.gateways.mac_bindings import Correction, MacBinding, corrections

TABLE = "MAC_Binding"
POLL_S = 0.5
FULL_CHECK_S = 4.0
"""Routers may have changed gateways, and what is known grows old."""
WRITE_S = 5.0


class MacBindingUpdater:
    """Looks while this process leads; `run` until cancelled."""

    def __init__(self, client: Client, leadership: Leadership, sight: GatewayView, events: Events) -> None:
        """`client` is one of SB."""
        self._client = client
        self._leadership = leadership
        self._view = sight
        self._events = events
        self._seen: object = None
        self._seen_s = -math.inf

    async def run(self) -> None:
        """Correct for ever."""
        while True:
            await asyncio.sleep(POLL_S)
            if self._leadership.is_leader:
                columns = ("logical_port", "ip", "mac", "timestamp")
                async with Replica(self._client, {TABLE: columns}) as replica:
                    while self._leadership.is_leader:
                        await self._correct(replica)
                        await asyncio.sleep(POLL_S)

    async def _correct(self, replica: Replica) -> None:
        news, now_s = (replica.version, self._view.next_hops()), time.monotonic()
        if not replica.synced or (news == self._seen and now_s - self._seen_s < FULL_CHECK_S):
            return
        self._seen, self._seen_s = news, now_s
        found = corrections(_bindings(replica), self._view.neighbors(), _now_ms())
        if not found:
            return
        txn = Transaction("neighbors outside")
        for each in found:
            as_read = [("_uuid", "==", each.binding.uuid), ("mac", "==", each.binding.mac)]
            txn.update(TABLE, {"mac": each.mac, "timestamp": _now_ms()}, where=as_read)
        try:
            await self._client.transact(txn, timeout_s=WRITE_S)
        except OvsdbError:
            self._seen = None  # the next look finds what is left to do
            return
        self._emit_events([each for each in found if each.has_changed])

    def _emit_events(self, news: list[Correction]) -> None:
        moved = {(each.binding.address, each.binding.mac, each.mac): each.binding.port for each in news}
        for (address, before, after), port in moved.items():
            self._events.emit(NEIGHBOR_MOVED, address=address, before=before, after=after, router_port=port)


def _bindings(replica: Replica) -> Iterator[MacBinding]:
    for uuid, row in replica.table(TABLE).items():
        yield MacBinding(
            uuid=uuid, port=row["logical_port"], address=row["ip"], mac=row["mac"], at_ms=row.get("timestamp", 0)
        )


def _now_ms() -> int:
    return round(1000 * time.time())
