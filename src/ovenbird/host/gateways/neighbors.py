"""Sends the other hosts the MAC bindings of this gateway while it uses its local copy of SB (ADR 0041).

It also restores the copy's bindings in SB after the outage. The decisions are in `plan.chassis.neighbors`.
"""

import asyncio
import logging
import time

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.southbound.rows import CLAIMED, PINNED
from ovenbird.host.chassis.southbound.source import Southbound
from ovenbird.host.openflow.connection import Connection
from ovenbird.host.openflow.neighbor_flows import message
from ovenbird.host.tunnels.checks import tunnel_ports
from ovenbird.model.cluster import INTEGRATION_BRIDGE, Database
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client, OvsdbError, Replica, Transaction
from ovenbird.plan.chassis.neighbors import (
    LIFETIME_S,
    TICK_S,
    MacBinding,
    Neighbor,
    RouterPort,
    due,
    to_keep,
    to_restore,
    to_share,
)
from ovenbird.plan.objects.rows import OWNER
from ovenbird.process.waiting import async_attempts

RESTORED = "neighbors.restored_in_sb"
NOT_RESTORED = "neighbors.not_restored_in_sb"
IDLE_POLL_S = 1.0
WRITE_S = 5.0
TABLES = {
    "MAC_Binding": ("logical_port", "ip", "mac", "timestamp"),
    "Port_Binding": ("logical_port", "type", "datapath", "tunnel_key", "mac", "chassis", "options", "external_ids"),
    "Datapath_Binding": ("tunnel_key",),
    "Chassis": ("name",),
}
WHERE = {"Port_Binding": [("type", "==", kind) for kind in ("patch", PINNED, CLAIMED)]}

_log = logging.getLogger(__name__)


class NeighborSharing:
    """The sender on one gateway."""

    def __init__(self, chassis: Chassis, southbound: Southbound, layout: Layout) -> None:
        self._chassis = chassis
        self._southbound = southbound
        self._layout = layout
        self._since_ms = 0
        """When SB was last in use (Unix time). An agent that starts during an outage treats all bindings as new."""
        self._sent_s: dict[Neighbor, float] = {}

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            if not self._southbound.on_members:
                await self._restore(await self._share())
            else:
                self._note_use_of_sb()
                await asyncio.sleep(IDLE_POLL_S)

    def _note_use_of_sb(self) -> None:
        if self._southbound.is_alive:
            self._since_ms = round(1000 * time.time())

    async def _share(self) -> list[MacBinding]:
        """Send bindings until the copy is left, and return those to restore."""
        remotes = [f"unix:{self._layout.southbound_copy}.sock"]
        seen: object = None
        neighbors: list[Neighbor] = []
        kept: list[MacBinding] = []
        was_outage = False  # the copy is also used without one, when the only other gateway fails
        async with (
            Client(Database.SB.value, remotes, leader_only=False) as client,
            Replica(client, TABLES, where=WHERE) as copy,
        ):
            while not self._southbound.on_members:
                was_outage |= not self._southbound.shared.connected
                try:
                    if copy.synced and copy.version != seen:
                        bindings, ports = _bindings(copy), _active_ports(copy, self._chassis.name)
                        neighbors = to_share(bindings, ports, self._since_ms)
                        kept = to_keep((one for one in bindings if one.port in ports), _declared(copy), self._since_ms)
                        self._sent_s = {one: self._sent_s[one] for one in neighbors if one in self._sent_s}
                        seen = copy.version
                    await self._send(neighbors)
                except OSError, EOFError, OvenbirdError, OvsdbError:
                    await asyncio.sleep(IDLE_POLL_S)  # a daemon is restarting, which its supervisor reports
                await asyncio.sleep(TICK_S)
        return kept if was_outage else []

    async def _restore(self, kept: list[MacBinding]) -> None:
        """Write each binding to SB at most once. OVN does not resolve a neighbor while a shared binding stands in."""
        if not kept:
            return
        client = self._southbound.shared
        seen: object = None
        failure = ""
        async with Replica(client, TABLES, where=WHERE) as sb:
            async for _ in async_attempts(LIFETIME_S, TICK_S):
                if not kept or not self._southbound.on_members:
                    break
                self._note_use_of_sb()
                if sb.synced and (version := sb.version) != seen:
                    ports, stored = _active_ports(sb, self._chassis.name), _bindings(sb)
                    needed, waiting = to_restore((one for one in kept if one.port in ports), stored)
                    try:
                        await _store(client, sb, needed, stored)
                    except OvsdbError as error:
                        failure = str(error)
                        continue
                    # After a failover during the outage, SB learns only now that a port is active here.
                    kept, seen, failure = waiting + [one for one in kept if one.port not in ports], version, ""
        if failure:
            _log.warning(NOT_RESTORED, extra={"error": failure})

    async def _send(self, neighbors: list[Neighbor]) -> None:
        ports = [port.number for port in tunnel_ports(self._chassis).values() if port.number] if neighbors else []
        now_s = time.monotonic()
        if ports and (batch := due(neighbors, self._sent_s, len(ports), now_s)):
            async with Connection(self._layout.openflow_socket(INTEGRATION_BRIDGE)) as bridge:
                await bridge.execute([message(one, ports) for one in batch])
            self._sent_s |= dict.fromkeys(batch, now_s)


def _bindings(replica: Replica) -> list[MacBinding]:
    return [
        MacBinding(uuid=uuid, port=row["logical_port"], address=row["ip"], mac=row["mac"], at_ms=row["timestamp"])
        for uuid, row in replica.table("MAC_Binding").items()
    ]


def _active_ports(replica: Replica, chassis: str) -> dict[str, RouterPort]:
    """Return the distributed gateway ports that are active here. A gateway router's bindings concern no other host."""
    own = {uuid for uuid, row in replica.table("Chassis").items() if row["name"] == chassis}
    rows, datapaths = replica.table("Port_Binding").values(), replica.table("Datapath_Binding")
    names = {row["options"].get("distributed-port") for row in rows if row["type"] == CLAIMED and row["chassis"] in own}
    return {
        row["logical_port"]: RouterPort(
            datapath_key=datapaths[row["datapath"]]["tunnel_key"],
            port_key=row["tunnel_key"],
            addresses=" ".join(row["mac"]),
        )
        for row in rows
        if row["logical_port"] in names
    }


def _declared(replica: Replica) -> set[str]:
    return {row["logical_port"] for row in replica.table("Port_Binding").values() if OWNER in row["external_ids"]}


async def _store(client: Client, sb: Replica, bindings: list[MacBinding], stored: list[MacBinding]) -> None:
    """Write new rows, because ovn-northd may be about to delete the old ones. This fails if a newer one has arrived."""
    if not bindings:
        return
    datapaths = {row["logical_port"]: row["datapath"] for row in sb.table("Port_Binding").values()}
    in_sb = {(one.port, one.address): one for one in stored}
    txn, now_ms = Transaction("MAC bindings from an outage of SB"), round(1000 * time.time())
    for one in bindings:
        if old := in_sb.get((one.port, one.address)):
            txn.delete("MAC_Binding", where=[("_uuid", "==", old.uuid), ("mac", "==", old.mac)])
        row = {"logical_port": one.port, "ip": one.address, "mac": one.mac}
        txn.insert("MAC_Binding", {**row, "datapath": datapaths[one.port], "timestamp": now_ms})
    await client.transact(txn, timeout_s=WRITE_S)
    _log.info(RESTORED, extra={"bindings": len(bindings)})
