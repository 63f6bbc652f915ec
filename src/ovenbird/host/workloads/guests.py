"""Binds guests that have no Attachment, by setting `iface-id` on br-int interfaces that name a declared Port.

libvirt writes the name into Open vSwitch as `port-profile`, because it accepts only a UUID for `iface-id`. Incus and
LXC provide only the interface name. Other OVN managers share br-int and set `iface-id` themselves, often just after
adding the port. Their interfaces are left alone, and a write here replaces only the value that was read.
"""

import asyncio
import logging
from collections.abc import Mapping
from contextlib import suppress

from ovenbird.host.switch.database import per_version
from ovenbird.host.workloads.declared_port import ObjectReader, ObjectWatch
from ovenbird.model.cluster import INTEGRATION_BRIDGE
from ovenbird.model.layout import Layout
from ovenbird.model.objects.kinds import Key
from ovenbird.ovsdb import Client, OvsdbError, Replica, Row, Transaction
from ovenbird.plan.chassis.guests import IFACE_ID, binding_keys, claimed_port
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.waiting import wait_event

DATABASE = "Open_vSwitch"
GUEST_BOUND = "guest.bound"
GUEST_NOT_BOUND = "guest.not_bound"
WRITE_S = 5.0
LOOKUP_S = 1.0
"""The maximum time that a starting guest waits for the Ovenbird database."""
RETRY_S = 1.0
COLUMNS = {"Bridge": ("name", "ports"), "Port": ("interfaces",), "Interface": ("name", "type", "external_ids")}

_log = logging.getLogger(__name__)


class GuestBinder:
    """Watches the interfaces of br-int and the declared Ports, and binds matching guests."""

    def __init__(self, layout: Layout, objects: ObjectWatch) -> None:
        self._client = objects.client
        self._remotes = [layout.ovs_socket]
        self._changed = asyncio.Event()
        self._ports = ObjectReader(objects, self._changed.set)

    async def run(self) -> None:
        """Bind guests until cancelled."""
        async with (
            Client(DATABASE, self._remotes, leader_only=False) as client,
            Replica(client, COLUMNS) as switch,
            asyncio.TaskGroup() as group,
        ):
            group.create_task(_signal_changes(switch, self._changed))
            with suppress(OvsdbError):
                await self._client.wait_connected(timeout_s=LOOKUP_S)
            while True:
                await repair_pause.wait_until_over()
                self._changed.clear()
                is_done = await self._bind(client, switch)
                await wait_event(self._changed, None if is_done else RETRY_S)

    async def _bind(self, client: Client, switch: Replica) -> bool:
        """Bind the waiting guests; return False if a database did not respond."""
        claims = [
            (row, port)
            for row in plugged_in(switch)
            if (port := claimed_port(row["name"], row["type"], row["external_ids"]))
        ]
        ports = {port for _, port in claims}
        declared = await self._look_up(ports)
        for row, port in claims:
            keys = binding_keys(port, row["external_ids"], is_declared=declared.get(port))
            try:
                await _write(client, row, keys)
            except OvsdbError as error:
                _log.warning(GUEST_NOT_BOUND, extra={"interface": row["name"], "port": port, "error": str(error)})
                return False
        return declared.keys() == ports

    async def _look_up(self, ports: set[str]) -> dict[str, bool]:
        """Return whether each name is a declared Port, omitting names that could not be looked up."""
        with suppress(OvsdbError):
            await self._ports.read({Key("Port", port) for port in ports}, LOOKUP_S if self._client.connected else 0)
        rows = self._ports.rows()
        return {key.name: key in rows for key in self._ports.loaded}


async def _write(client: Client, row: Row, keys: Mapping[str, str | None]) -> None:
    """Set and remove keys of an interface, unless another writer has changed them since the row was read."""
    if not keys:
        return
    ids, txn = row["external_ids"], Transaction(f"ovenbird agent: guest {row['name']}")
    # "delete" with a value removes only that pair, and "insert" never replaces a key (RFC 7047 section 5.1).
    txn.mutate("Interface", "external_ids", "delete", {key: ids[key] for key in keys if key in ids}, uuid=row.uuid)
    txn.mutate("Interface", "external_ids", "insert", {key: new for key, new in keys.items() if new}, uuid=row.uuid)
    await client.transact(txn, timeout_s=WRITE_S)
    if IFACE_ID in keys:
        _log.info(GUEST_BOUND, extra={"interface": row["name"], "port": keys[IFACE_ID]})


async def _signal_changes(replica: Replica, changed: asyncio.Event) -> None:
    async for _ in replica.changes():
        changed.set()


@per_version
def plugged_in(replica: Replica) -> tuple[Row, ...]:
    """Return the interfaces of br-int, except for tunnels."""
    ports, interfaces = replica.table("Port"), replica.table("Interface")
    bridges = (row for row in replica.table("Bridge").values() if row["name"] == INTEGRATION_BRIDGE)
    members = (ports[port] for bridge in bridges for port in bridge["ports"] if port in ports)
    uuids = (uuid for port in members for uuid in port["interfaces"])
    return tuple(interfaces[uuid] for uuid in uuids if uuid in interfaces and interfaces[uuid]["type"] != "geneve")
