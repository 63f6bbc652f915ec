"""Binds guests that have no Attachment, by setting `iface-id` on br-int interfaces that name a declared Port.

libvirt writes the name into Open vSwitch as `port-profile`, because it accepts only a UUID for `iface-id`. Incus and
LXC provide only the interface name. Other OVN managers share br-int and set `iface-id` themselves, often just after
adding the port. Their interfaces are left alone, and a write here replaces only the value that was read.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator, Mapping
from contextlib import suppress

from ovenbird.host.workload.declared_port import declared_among
from ovenbird.host.workload.revisions import RevisionWatch
from ovenbird.model.bridge_names import INTEGRATION_BRIDGE
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client, OvsdbError, Replica, Row, Transaction
from ovenbird.plan.host.guests import IFACE_ID, binding_keys, claimed_port
from ovenbird.process.repair_pause import repair_pause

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

    def __init__(self, layout: Layout, client: Client) -> None:
        self._client = client
        self._remotes = [layout.ovs_socket]
        self._undeclared: dict[str, int] = {}
        """Claimed name that is not a Port -> `_version` at the last lookup."""
        self._version = 0
        """Incremented whenever a Port may have been declared."""
        self._changed = asyncio.Event()
        self._revisions = RevisionWatch(client, self._on_declared_change)

    async def run(self) -> None:
        """Bind guests until cancelled."""
        self._undeclared = {}
        async with (
            Client(DATABASE, self._remotes, leader_only=False) as client,
            Replica(client, COLUMNS) as switch,
            asyncio.TaskGroup() as group,
        ):
            group.create_task(_signal_changes(switch, self._changed))
            group.create_task(self._revisions.run())
            with suppress(OvsdbError):
                await self._client.wait_connected(timeout_s=LOOKUP_S)
            while True:
                await repair_pause.wait_until_over()
                self._changed.clear()
                is_done = await self._bind(client, switch)
                with suppress(TimeoutError):
                    async with asyncio.timeout(None if is_done else RETRY_S):
                        await self._changed.wait()

    def _on_declared_change(self) -> None:
        self._version += 1
        self._changed.set()

    async def _bind(self, client: Client, switch: Replica) -> bool:
        """Bind the waiting guests; return False if a database did not respond."""
        claims = [
            (row, port)
            for row in plugged_in(switch)
            if (port := claimed_port(row["name"], row["type"], row["external_ids"]))
        ]
        ports = {port for _, port in claims}
        declared = await self._look_up(ports)
        self._revisions.set_needed(is_needed=bool(self._undeclared))
        for row, port in claims:
            keys = binding_keys(port, row["external_ids"], is_declared=declared.get(port))
            try:
                await _write(client, row, keys)
            except OvsdbError as error:
                _log.warning(GUEST_NOT_BOUND, extra={"interface": row["name"], "port": port, "error": str(error)})
                return False
        return all(declared.get(port) for port in self._outdated(ports))

    async def _look_up(self, ports: set[str]) -> dict[str, bool]:
        """Return whether each name is a declared Port, omitting names that could not be looked up."""
        self._undeclared = {port: version for port, version in self._undeclared.items() if port in ports}
        outdated, version = self._outdated(ports), self._version
        found: frozenset[str] = frozenset()
        if outdated and self._client.connected:
            with suppress(OvsdbError):
                found = await declared_among(self._client, outdated, timeout_s=LOOKUP_S)
                self._undeclared |= dict.fromkeys(outdated - found, version)
        return dict.fromkeys(self._undeclared, False) | dict.fromkeys(found, True)

    def _outdated(self, ports: set[str]) -> set[str]:
        return {port for port in ports if self._undeclared.get(port) != self._version}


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


def plugged_in(replica: Replica) -> Iterator[Row]:
    """Yield the interfaces of br-int."""
    ports, interfaces = replica.table("Port"), replica.table("Interface")
    for bridge in replica.table("Bridge").values():
        for port in bridge["ports"] if bridge["name"] == INTEGRATION_BRIDGE else ():
            for uuid in ports[port]["interfaces"] if port in ports else ():
                if uuid in interfaces:
                    yield interfaces[uuid]
