"""An SB replica that all tasks of a gateway's agent share.

It monitors the addresses to announce (`host/gateways/announcing/announcer.py`), HA chassis group membership and
unclaimed ports (`host/gateways/forwarding/recompute.py`), and other gateways' claims
(`host/gateways/forwarding/isolation.py`), but no logical flows. While SB is unreachable, it keeps the last known rows.
If it has none yet, it reads those of the local copy.
"""

import asyncio
import math
from collections.abc import AsyncIterator, Callable, Collection, Iterator

from ovenbird.model.cluster import Cluster
from ovenbird.ovsdb import Client, Replica, Row, Transaction
from ovenbird.plan.gateway_host.announcing.schedule import Ingress
from ovenbird.plan.gateway_host.forwarding.yielding import Bound
from ovenbird.plan.objects.rows import OWNER
from ovenbird.process.tasks import first_of
from ovenbird.process.waiting import async_attempts

TABLES = {
    "Port_Binding": (
        *("logical_port", "type", "datapath", "nat_addresses", "options", "tag", "external_ids"),
        *("chassis", "mac", "tunnel_key", "ha_chassis_group"),
    ),
    "Datapath_Binding": ("tunnel_key", "external_ids"),
    "HA_Chassis_Group": ("name", "ha_chassis"),
    "HA_Chassis": ("chassis", "priority"),
    "Chassis": ("name",),
    "SB_Global": ("nb_cfg",),
}
CLAIMED, PINNED = "chassisredirect", "l3gateway"
KINDS = ("patch", PINNED, "localnet", CLAIMED, "l2gateway", "external")
"""The Port_Binding types that define what to announce, on which network, and what is bound to a gateway."""
WRITE_S = 2.0
COPY_POLL_S = 0.2
WHERE = {"Port_Binding": [("type", "==", kind) for kind in KINDS]}


def ingress_of(port: Row, datapath_key: int) -> Ingress:
    """Return what the flow matches that admits frames to the router port of a Port_Binding row."""
    return Ingress(datapath_key, port["tunnel_key"], min(port["mac"], default="").partition(" ")[0].lower())


class SouthboundRows:
    """The shared replica. `run` maintains it, and `changes` yields it after each change."""

    def __init__(self, cluster: Cluster, client: Client, copy_remote: Callable[[], str] = lambda: "") -> None:
        """`copy_remote` returns the local copy of SB while ovn-controller uses one."""
        self._cluster = cluster
        self._client = client
        self._copy_remote = copy_remote
        self._members: Replica | None = None
        self._replica: Replica | None = None
        self._there = asyncio.Event()

    async def run(self) -> None:
        """Maintain the replica until cancelled."""
        async with Replica(self._client, TABLES, where=WHERE) as members:
            self._members = members
            await first_of(members.ready(timeout_s=math.inf), self._follow_copy())
            await self._offer(members)

    async def _follow_copy(self) -> None:
        """Read the copy, because a gateway that has started without SB serves routers and must announce them."""
        async for _ in async_attempts(math.inf, COPY_POLL_S):
            if remote := self._copy_remote():
                client = Client(self._client.database, [remote], leader_only=False)
                async with client, Replica(client, TABLES, where=WHERE) as copy:
                    await self._offer(copy)

    async def _offer(self, replica: Replica) -> None:
        self._replica = replica
        self._there.set()
        try:
            await asyncio.get_running_loop().create_future()
        finally:
            self._there.clear()

    def claimed_by(self, chassis: str) -> frozenset[str]:
        """Return the router ports that a chassis claims; empty while SB is unreachable."""
        if self._replica is None or not self.is_current:
            return frozenset()
        names = {uuid: row["name"] for uuid, row in self._replica.table("Chassis").items()}
        return frozenset(
            row["logical_port"]
            for row in self._replica.table("Port_Binding").values()
            if row["type"] in (CLAIMED, PINNED) and names.get(row["chassis"]) == chassis
        )

    def claimed_by_others(self, chassis: str) -> frozenset[str]:
        """Return the gateway ports that other chassis claim; empty while SB is unreachable."""
        if self._replica is None or not self.is_current:
            return frozenset()
        names = {uuid: row["name"] for uuid, row in self._replica.table("Chassis").items()}
        return frozenset(
            _router_port(row)
            for row in self._replica.table("Port_Binding").values()
            if row["type"] in (CLAIMED, PINNED) and names.get(row["chassis"], chassis) != chassis
        )

    def bound_to(self, chassis: str) -> frozenset[Bound]:
        """Return the kinds of ports that were bound to a chassis when SB was last read."""
        if self._replica is None:
            return frozenset()
        members, groups = map(self._replica.table, ("HA_Chassis", "HA_Chassis_Group"))
        own = {uuid for uuid, row in self._replica.table("Chassis").items() if row["name"] == chassis}
        others = {uuid for uuid, member in members.items() if member["chassis"] and member["chassis"] not in own}
        shared = {uuid for uuid, group in groups.items() if not others.isdisjoint(group["ha_chassis"])}
        return frozenset(
            Bound(type=row["type"], has_standby=row["ha_chassis_group"] in shared)
            for row in self._replica.table("Port_Binding").values()
            if row["chassis"] in own and not _is_on_declared_gateway_router(row)
        )

    def declared_gateway_router_ports(self) -> frozenset[str]:
        """Return the ports that Ovenbird's own gateway routers had when SB was last read."""
        rows = self._replica.table("Port_Binding").values() if self._replica is not None else ()
        return frozenset(row["logical_port"] for row in rows if _is_on_declared_gateway_router(row))

    def unclaimed(self) -> frozenset[str]:
        """Return the distributed gateway ports that no chassis claims; empty while SB is unreachable."""
        if self._replica is None or not self.is_current:
            return frozenset()
        rows = self._replica.table("Port_Binding").values()
        return frozenset(_router_port(row) for row in rows if row["type"] == CLAIMED and not row["chassis"])

    @property
    def is_current(self) -> bool:
        """Whether SB is reachable."""
        return self._replica is not None and self._replica is self._members and self._replica.synced

    @property
    def nb_cfg(self) -> int:
        """The value when SB was last read. Each change of priorities increments it."""
        rows = self._replica.table("SB_Global").values() if self._replica is not None else ()
        return next((int(row["nb_cfg"]) for row in rows), 0)

    @property
    def identity(self) -> str:
        """The UUID of SB_Global, which changes when SB is recreated."""
        return next(iter(self._replica.table("SB_Global")), "") if self._replica is not None else ""

    def managed_orders(self) -> dict[str, tuple[str, ...]]:
        """Return the chassis of each distributed gateway port that Ovenbird may move, by descending priority."""
        return {_router_port(row): tuple(one["name"] for one in chassis) for row, chassis in self._managed()}

    def orders(self) -> dict[str, tuple[str, ...]]:
        """Return the same for all distributed gateway ports."""
        return {_router_port(row): tuple(one["name"] for one in chassis) for row, chassis in self._distributed()}

    def _managed(self) -> Iterator[tuple[Row, list[Row]]]:
        manages_all = self._cluster.manage_foreign_routers
        return ((row, chassis) for row, chassis in self._distributed() if manages_all or OWNER in row["external_ids"])

    def _distributed(self) -> Iterator[tuple[Row, list[Row]]]:
        if self._replica is None:
            return
        chassis, members, groups = map(self._replica.table, ("Chassis", "HA_Chassis", "HA_Chassis_Group"))
        for row in self._replica.table("Port_Binding").values():
            if row["type"] == CLAIMED and row["ha_chassis_group"] in groups:
                listed = (members[uuid] for uuid in groups[row["ha_chassis_group"]]["ha_chassis"] if uuid in members)
                ranked = [(one["priority"], chassis[one["chassis"]]) for one in listed if one["chassis"] in chassis]
                ranked.sort(key=lambda one: (one[0], one[1]["name"]), reverse=True)  # as ovn-controller breaks ties
                yield row, [one for _, one in ranked]

    def share_a_router(self, chassis: Collection[str], ports: Collection[str]) -> bool:
        """Return whether one of these router ports is managed, and has all these chassis in its HA chassis group."""
        groups = ({one["name"] for one in members} for row, members in self._managed() if _router_port(row) in ports)
        return any(group.issuperset(chassis) for group in groups)

    async def claim_as_sole_member(self, name: str, ports: Collection[str]) -> None:
        """Bind those of these router ports to a chassis that have no other one in their group. Raises `OvsdbError`."""
        found = [
            (row, chassis[0].uuid)
            for row, chassis in self._managed()
            if [one["name"] for one in chassis] == [name] and row["chassis"] != chassis[0].uuid
            if _router_port(row) in ports
        ]
        if found and self.is_current:
            txn = Transaction("ovenbird agent: claim routers that have no other gateway")
            for row, uuid in found:
                txn.update("Port_Binding", {"chassis": uuid}, uuid=row.uuid)
            await self._client.transact(txn, timeout_s=WRITE_S)

    async def changes(self, *tables: str, with_claims: bool = False) -> AsyncIterator[Replica]:
        """Yield the replica immediately, and again after each change to one of these tables.

        A claim counts only `with_claims`. Those of a failover arrive just when ovn-controller needs the CPU.
        """
        while True:
            await self._there.wait()
            assert self._replica is not None
            first = True
            async for change in self._replica.changes():
                rows = (row for row in change.rows if row.table in tables)
                if first or any(with_claims or not _is_claim(row.old, row.new) for row in rows):
                    first = False
                    yield self._replica


def _is_claim(old: Row | None, new: Row | None) -> bool:
    """Return whether nothing has changed but the chassis of a port."""
    if old is None or new is None or new.table != "Port_Binding":
        return False
    return all(old.get(column) == new[column] for column in new if column != "chassis")


def _is_on_declared_gateway_router(row: Row) -> bool:
    return row["type"] == PINNED and OWNER in row["external_ids"]


def _router_port(row: Row) -> str:
    return str(row["options"].get("distributed-port", row["logical_port"]))
