"""One copy of the rows of SB that a gateway's agent follows, for all of its parts: one connection, one set of rows.

It asks for what is to be announced (`host/gateway/announcer.py`), who belongs to which group
(`host/gateway/membership.py`), what nobody claims (`host/gateway/unclaimed.py`) and what others do
(`host/gateway/stale_flows.py`), not for logical flows. While SB is away, what was there at last stays. Must never
write.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

from ovenbird.model.cluster import Cluster, Database
from ovenbird.ovsdb import Client, Replica, Row
from ovenbird.process.keys import tls_of

TABLES = {
    "Port_Binding": (
        *("logical_port", "type", "datapath", "nat_addresses", "options", "tag", "external_ids"),
        *("chassis", "mac", "tunnel_key"),
    ),
    "Datapath_Binding": ("tunnel_key",),
    "HA_Chassis_Group": ("name", "ha_chassis"),
    "HA_Chassis": ("chassis",),
    "Chassis": ("name",),
}
CLAIMED, PINNED = "chassisredirect", "l3gateway"
KINDS = ("patch", PINNED, "localnet", CLAIMED)
"""Types of the bindings that say what is to be announced, and where; and who carries a router."""
WHERE = {"Port_Binding": [("type", "==", kind) for kind in KINDS]}


class SouthboundRows:
    """The rows. `run` keeps them; `changes` tells of each change."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._replica: Replica | None = None
        self._there = asyncio.Event()

    async def run(self) -> None:
        """Keep them until cancelled."""
        remotes, tls = self._cluster.remotes(Database.SB), tls_of(self._cluster)
        async with (
            Client(Database.SB.value, remotes, tls=tls, leader_only=False) as client,
            Replica(client, TABLES, where=WHERE) as replica,
        ):
            self._replica = replica
            self._there.set()
            try:
                await asyncio.get_running_loop().create_future()
            finally:
                self._there.clear()

    def claimed_by(self, chassis: str) -> frozenset[str]:
        """Return the routers' ports that a chassis claims; none while SB is away."""
        if self._replica is None or not self._replica.synced:
            return frozenset()
        names = {uuid: row["name"] for uuid, row in self._replica.table("Chassis").items()}
        return frozenset(
            row["logical_port"]
            for row in self._replica.table("Port_Binding").values()
            if row["type"] in (CLAIMED, PINNED) and names.get(row["chassis"]) == chassis
        )

    def claimed_by_others(self, chassis: str) -> frozenset[str]:
        """Return the gateway ports that another chassis claims; none while SB is away."""
        if self._replica is None or not self._replica.synced:
            return frozenset()
        names = {uuid: row["name"] for uuid, row in self._replica.table("Chassis").items()}
        return frozenset(
            _router_port(row)
            for row in self._replica.table("Port_Binding").values()
            if row["type"] in (CLAIMED, PINNED) and names.get(row["chassis"], chassis) != chassis
        )

    def unclaimed(self) -> frozenset[str]:
        """Return the distributed gateway ports that no chassis claims; none while SB is away."""
        if self._replica is None or not self._replica.synced:
            return frozenset()
        rows = self._replica.table("Port_Binding").values()
        return frozenset(_router_port(row) for row in rows if row["type"] == CLAIMED and not row["chassis"])

    async def changes(self, *tables: str) -> AsyncIterator[Replica]:
        """Yield the rows as they are now, then after each change of one of these tables."""
        while True:
            await self._there.wait()
            assert self._replica is not None
            first = True
            async for change in self._replica.changes():
                if first or any(row.table in tables for row in change.rows):
                    first = False
                    yield self._replica


def _router_port(row: Row) -> str:
    return str(row["options"].get("distributed-port", row["logical_port"]))
