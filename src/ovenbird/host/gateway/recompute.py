"""Has ovn-controller compute everything anew where it keeps to what is over.

ovn-controller 23.03 decides anew who carries a router when BFD changes, and misses two other cases:

- This gateway was taken out of a router's group: it may go on answering for the router. Computing anew, it lets go.
- Others claimed its routers for a moment and let go of them: SB says that nobody carries them. Packets flow, but
  whoever asks SB does not know where, so nothing is ever moved or followed. Computing anew, it claims them.

It costs a great ovn-controller seconds. So it must never be done for what another gateway claims: two that don't see
each other would do nothing else.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Mapping

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.pause import RECOMPUTE
from ovenbird.host.chassis.southbound_rows import SouthboundRows
from ovenbird.host.gateway.announcer import Announcer
from ovenbird.ovsdb import OvsdbError, Row
from ovenbird.process import daemon

LEFT = "recompute.left_group"
UNCLAIMED = "recompute.unclaimed"
TABLES = ("HA_Chassis_Group", "HA_Chassis", "Chassis")
AFTER_S = (0.1, 0.5, 2.0)
"""When it is asked, after a group was left: ovn-controller hears of that by a connection of its own, maybe later."""
POLL_S = 0.5
UNCLAIMED_S = 1.5
"""A claim that comes by itself has come by then: OVN holds claims off for half a second."""
PAUSE_S = 10.0
"""Between two attempts to have a router claimed."""

_log = logging.getLogger(__name__)


class Recompute:
    """Watches one gateway for both cases."""

    def __init__(self, name: str, chassis: Chassis, rows: SouthboundRows, announcer: Announcer) -> None:
        """`announcer` knows what this host answers for, by the flows that there are."""
        self._name = name
        self._chassis = chassis
        self._rows = rows
        self._announcer = announcer
        self._has_left = asyncio.Event()

    async def run(self) -> None:
        """Watch until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._watch_groups())
            group.create_task(self._after_leaving_group())
            group.create_task(self._watch_unclaimed())

    async def _watch_groups(self) -> None:
        groups: frozenset[str] = frozenset()
        async for replica in self._rows.changes(*TABLES):
            now = groups_of(self._name, {table: replica.table(table) for table in TABLES})
            if groups - now:
                self._has_left.set()
            groups = now

    async def _after_leaving_group(self) -> None:
        while True:
            await self._has_left.wait()
            self._has_left.clear()
            for wait_s in AFTER_S:
                await asyncio.sleep(wait_s)
                await self._recompute(LEFT, {})

    async def _watch_unclaimed(self) -> None:
        since_s: dict[str, float] = {}
        """Port that nobody claims and this host carries -> since when."""
        while True:
            now_s = time.monotonic()
            unclaimed = self._rows.unclaimed()
            carried = set(map(self._announcer.gateway_port, self._announcer.served)) if unclaimed else set()
            since_s = {port: since_s.get(port, now_s) for port in unclaimed & carried}
            if any(now_s - at_s >= UNCLAIMED_S for at_s in since_s.values()):
                await self._recompute(UNCLAIMED, {"ports": len(since_s), "first": min(since_s)})
                since_s.clear()
                await asyncio.sleep(PAUSE_S)
            await asyncio.sleep(POLL_S)

    async def _recompute(self, why: str, fields: dict[str, object]) -> None:
        try:
            await daemon.appctl(self._chassis.controller_spec, RECOMPUTE)
        except (OvsdbError, OSError) as error:
            fields = {**fields, "error": str(error)}
        _log.info(why, extra=fields)


def groups_of(chassis: str, tables: Mapping[str, Mapping[str, Row]]) -> frozenset[str]:
    """Return the names of the groups that a chassis belongs to, of the rows of SB by table and UUID."""
    ours = {uuid for uuid, row in tables["Chassis"].items() if row["name"] == chassis}
    members = {uuid for uuid, row in tables["HA_Chassis"].items() if row["chassis"] in ours}
    return frozenset(row["name"] for row in tables["HA_Chassis_Group"].values() if members & set(row["ha_chassis"]))
