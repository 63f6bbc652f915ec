"""Corrects stale MAC bindings in SB when a next hop's MAC address changes (`ovenbird.plan.gateways.neighbors`).

Only the active controller writes. SB has no epoch, so each update is conditional on the MAC address that was read. A
deposed controller therefore cannot undo its successor's correction.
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
from ovenbird.plan.gateways.neighbors import Correction, MacBinding, corrections

TABLE = "MAC_Binding"
POLL_S = 0.5
FULL_CHECK_S = 4.0
"""Check this often even if nothing changed: routers may have moved, and bindings age."""
WRITE_S = 5.0


class MacBindingUpdater:
    """Corrects and refreshes MAC bindings while this controller is active."""

    def __init__(self, client: Client, leadership: Leadership, view: GatewayView, events: Events) -> None:
        """`client` is connected to SB."""
        self._client = client
        self._leadership = leadership
        self._view = view
        self._events = events
        self._seen: object = None
        self._seen_s = -math.inf

    async def run(self) -> None:
        """Update MAC bindings until cancelled."""
        while True:
            await asyncio.sleep(POLL_S)
            if self._leadership.is_leader:
                columns = ("logical_port", "ip", "mac", "timestamp")
                async with Replica(self._client, {TABLE: columns}) as replica:
                    while self._leadership.is_leader:
                        await self._correct(replica)
                        await asyncio.sleep(POLL_S)

    async def _correct(self, replica: Replica) -> None:
        state, now_s = (replica.version, self._view.next_hops()), time.monotonic()
        if not replica.synced or (state == self._seen and now_s - self._seen_s < FULL_CHECK_S):
            return
        self._seen, self._seen_s = state, now_s
        found = corrections(_bindings(replica), self._view.neighbors(), _now_ms())
        if not found:
            return
        txn = Transaction("MAC bindings of next hops")
        for each in found:
            as_read = [("_uuid", "==", each.binding.uuid), ("mac", "==", each.binding.mac)]
            txn.update(TABLE, {"mac": each.mac, "timestamp": _now_ms()}, where=as_read)
        try:
            await self._client.transact(txn, timeout_s=WRITE_S)
        except OvsdbError:
            self._seen = None  # retry at the next poll
            return
        self._emit_events([each for each in found if each.has_changed])

    def _emit_events(self, changed: list[Correction]) -> None:
        moved = {(each.binding.address, each.binding.mac, each.mac): each.binding.port for each in changed}
        for (address, before, after), port in moved.items():
            self._events.emit(NEIGHBOR_MOVED, address=address, before=before, after=after, router_port=port)


def _bindings(replica: Replica) -> Iterator[MacBinding]:
    for uuid, row in replica.table(TABLE).items():
        yield MacBinding(
            uuid=uuid, port=row["logical_port"], address=row["ip"], mac=row["mac"], at_ms=row.get("timestamp", 0)
        )


def _now_ms() -> int:
    return round(1000 * time.time())
