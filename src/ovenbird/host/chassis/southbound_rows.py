"""A read-only SB replica that all tasks of a gateway's agent share.

It monitors the addresses to announce (`host/gateways/announcer.py`), HA chassis group membership and unclaimed ports
(`host/gateways/recompute.py`), and other gateways' claims (`host/gateways/isolation.py`), but no logical flows. While
SB is unreachable, it keeps the last known rows.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection

from ovenbird.model.cluster import Cluster
from ovenbird.ovsdb import Client, Replica, Row
from ovenbird.plan.objects.rows import OWNER

TABLES = {
    "Port_Binding": (
        *("logical_port", "type", "datapath", "nat_addresses", "options", "tag", "external_ids"),
        *("chassis", "mac", "tunnel_key", "ha_chassis_group"),
    ),
    "Datapath_Binding": ("tunnel_key", "external_ids"),
    "HA_Chassis_Group": ("name", "ha_chassis"),
    "HA_Chassis": ("chassis", "priority"),
    "Chassis": ("name",),
}
CLAIMED, PINNED = "chassisredirect", "l3gateway"
KINDS = ("patch", PINNED, "localnet", CLAIMED)
"""The Port_Binding types that define what to announce, on which network, and where a router is active."""
WHERE = {"Port_Binding": [("type", "==", kind) for kind in KINDS]}


class SouthboundRows:
    """The shared replica. `run` maintains it, and `changes` yields it after each change."""

    def __init__(self, cluster: Cluster, client: Client) -> None:
        self._cluster = cluster
        self._client = client
        self._replica: Replica | None = None
        self._there = asyncio.Event()

    async def run(self) -> None:
        """Maintain the replica until cancelled."""
        async with Replica(self._client, TABLES, where=WHERE) as replica:
            self._replica = replica
            self._there.set()
            try:
                await asyncio.get_running_loop().create_future()
            finally:
                self._there.clear()

    def claimed_by(self, chassis: str) -> frozenset[str]:
        """Return the router ports that a chassis claims; empty while SB is unreachable."""
        if self._replica is None or not self._replica.synced:
            return frozenset()
        names = {uuid: row["name"] for uuid, row in self._replica.table("Chassis").items()}
        return frozenset(
            row["logical_port"]
            for row in self._replica.table("Port_Binding").values()
            if row["type"] in (CLAIMED, PINNED) and names.get(row["chassis"]) == chassis
        )

    def claimed_by_others(self, chassis: str) -> frozenset[str]:
        """Return the gateway ports that other chassis claim; empty while SB is unreachable."""
        if self._replica is None or not self._replica.synced:
            return frozenset()
        names = {uuid: row["name"] for uuid, row in self._replica.table("Chassis").items()}
        return frozenset(
            _router_port(row)
            for row in self._replica.table("Port_Binding").values()
            if row["type"] in (CLAIMED, PINNED) and names.get(row["chassis"], chassis) != chassis
        )

    def unclaimed(self) -> frozenset[str]:
        """Return the distributed gateway ports that no chassis claims; empty while SB is unreachable."""
        if self._replica is None or not self._replica.synced:
            return frozenset()
        rows = self._replica.table("Port_Binding").values()
        return frozenset(_router_port(row) for row in rows if row["type"] == CLAIMED and not row["chassis"])

    def share_a_router(self, chassis: Collection[str], ports: Collection[str]) -> bool:
        """Return whether one of these router ports is managed, and has all these chassis in its HA chassis group."""
        if self._replica is None:
            return False
        names = {uuid: row["name"] for uuid, row in self._replica.table("Chassis").items()}
        members = {uuid: names.get(row["chassis"]) for uuid, row in self._replica.table("HA_Chassis").items()}
        used = {
            row["ha_chassis_group"]
            for row in self._replica.table("Port_Binding").values()
            if row["type"] == CLAIMED and _router_port(row) in ports
            if self._cluster.manage_foreign_routers or OWNER in row["external_ids"]
        }
        return any(
            uuid in used and set(map(members.get, row["ha_chassis"])).issuperset(chassis)
            for uuid, row in self._replica.table("HA_Chassis_Group").items()
        )

    async def changes(self, *tables: str) -> AsyncIterator[Replica]:
        """Yield the replica immediately, and again after each change to one of these tables."""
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
