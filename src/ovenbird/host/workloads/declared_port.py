"""Monitors the declared objects that this host's workloads use, and reads the settings of its ports from them.

The monitor names each row, so a change of any other object sends this host nothing (ADR 0044). Row contents are
untrusted text. They are parsed here, and a parse error affects only that port.
"""

import asyncio
import json
from collections.abc import Callable, Collection, Mapping
from typing import Any

from ovenbird.model.addresses import format_address, parse_address, parse_mac
from ovenbird.model.errors import OvenbirdError, Refused
from ovenbird.model.objects.kinds import Assigned, Declared, Key, Network, Port, Router
from ovenbird.model.objects.stored import stored_spec
from ovenbird.ovsdb import Client, Replica, Row, Transaction
from ovenbird.ovsdb.schema import ZERO_UUID
from ovenbird.ovsdb.transaction import Condition
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.port_settings import PortSettings, settings_for
from ovenbird.plan.objects.rows import row_uuid

READ_S = 5
_MAC_LENGTH = 17


class ObjectWatch:
    """One monitor of the table Object, for the rows that its readers follow, whether or not they exist yet."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.readers: list[ObjectReader] = []
        self.replica = Replica(client, {"Object": ("spec", "assigned")}, where=self._where())

    async def run(self) -> None:
        """Notify the readers until cancelled."""
        async with self.replica:
            async for changes in self.replica.changes():
                changed = {row.uuid for row in changes.rows}
                for reader in self.readers:
                    if not changed.isdisjoint(reader.uuids.values()):
                        reader.on_change()

    def update(self) -> None:
        """Monitor what the readers follow now."""
        self.replica.set_where(self._where())

    def _where(self) -> dict[str, list[Condition]]:
        uuids = {uuid for reader in self.readers for uuid in reader.uuids.values()}
        # A monitor without conditions would match every row.
        return {"Object": [("_uuid", "==", uuid) for uuid in sorted(uuids) or (ZERO_UUID,)]}


class ObjectReader:
    """The objects that one task needs. `on_change` is called when one of them appears, changes or disappears."""

    def __init__(self, watch: ObjectWatch, on_change: Callable[[], None] = lambda: None) -> None:
        self.on_change = on_change
        self.uuids: dict[Key, str] = {}
        self._watch = watch
        self.loaded: set[Key] = set()
        """The followed objects of which `read` has learned whether they exist."""
        watch.readers.append(self)

    def follow(self, keys: Collection[Key]) -> None:
        """Follow exactly these objects from now on."""
        if self.uuids.keys() != set(keys):
            self.uuids = {key: self.uuids.get(key) or row_uuid("Object", str(key)) for key in keys}
            self.loaded &= self.uuids.keys()
            self._watch.update()

    def rows(self) -> dict[Key, Row]:
        """Return the followed objects that have arrived. While the database is unreachable, they may be outdated."""
        table = self._watch.replica.table("Object")
        return {key: table[uuid] for key, uuid in self.uuids.items() if uuid in table}

    async def read(self, keys: Collection[Key], timeout_s: float = READ_S) -> dict[Key, Row]:
        """Follow these objects, and return those that exist. Raises `OvsdbError` if a new one cannot be read."""
        self.follow(keys)
        if missing := {self.uuids[key] for key in self.uuids.keys() - self.loaded}:

            def has_arrived(replica: Replica) -> bool:
                return replica.where is not None and missing <= {uuid for _, _, uuid in replica.where["Object"]}

            await self._watch.replica.wait_until(has_arrived, timeout_s=timeout_s)
            self.loaded = set(keys)
        return self.rows()


class DeclaredPorts:
    """The settings of the ports that are attached on this host."""

    def __init__(
        self, watch: ObjectWatch, ports: Callable[[], Collection[str]], underlay_mtu: int, on_change: Callable[[], None]
    ) -> None:
        """`ports` returns the names of the ports that should currently be attached."""
        self.version = 0
        """Incremented on each change of an object that the settings depend on."""
        self._reader = ObjectReader(watch, self._invalidate)
        self._on_change = on_change
        self._ports = ports
        self._underlay_mtu = underlay_mtu
        self._known: dict[str, PortSettings | OvenbirdError] = {}
        self._known_version = -1
        self._reading = asyncio.Lock()

    def _invalidate(self) -> None:
        self.version += 1
        self._on_change()

    async def drop_detached(self) -> None:
        """Stop following the objects that only detached ports use."""
        async with self._reading:
            self._known = {port: one for port, one in self._known.items() if port in self._ports()}
            self._reader.follow(_dependencies(self._ports(), self._reader.rows(), all_routers=False))

    async def settings(self, port: str) -> PortSettings:
        """Return a port's settings. Raises `Refused` if they are invalid, or `OvsdbError` if the read fails."""
        async with self._reading:
            while self._known_version != self.version or port not in self._known:
                version, ports = self.version, {port, *self._ports()}
                self._known = port_settings(ports, await follow_ports(self._reader, ports), self._underlay_mtu)
                self._known_version = version
            found = self._known[port]
        if isinstance(found, OvenbirdError):
            raise found
        return found


async def follow_ports(reader: ObjectReader, ports: Collection[str], *, all_routers: bool = False) -> dict[Key, Row]:
    """Follow and return some Ports, their Networks, and the Routers of all or only of VLAN networks.

    The router affects the MTU of a VLAN network (`plan.objects.mtu`). Raises `OvsdbError`.
    """
    rows, keys = reader.rows(), None
    while keys != (keys := _dependencies(ports, rows, all_routers=all_routers)):
        rows = await reader.read(keys)
    return rows


async def read_port(client: Client, port: str) -> Inventory:
    """Read a Port once, with the objects that its settings depend on. Raises `OvsdbError` or `Refused`."""
    rows, keys = dict[Key, Row](), None
    while keys != (keys := _dependencies((port,), rows, all_routers=False)):
        txn, wanted = Transaction(), sorted(keys)
        for key in wanted:
            txn.select("Object", where=[("_uuid", "==", row_uuid("Object", str(key)))], columns=["spec", "assigned"])
        found = await client.transact(txn, timeout_s=READ_S)
        rows = {key: row for at, key in enumerate(wanted) for row in found.rows(at)}
    return Inventory(filter(None, (_object(key, rows) for key in rows)))


def _dependencies(ports: Collection[str], rows: Mapping[Key, Row], *, all_routers: bool) -> set[Key]:
    """Return the objects that some ports depend on, as far as these rows show them."""
    keys = {Key("Port", port) for port in ports}
    networks = {Key("Network", name) for key in keys & rows.keys() if (name := _reference(rows[key], "network"))}
    routers = (_reference(rows[key], "router", "" if all_routers else "vlan") for key in networks & rows.keys())
    return keys | networks | {Key("Router", name) for name in routers if name}


def port_settings(
    ports: Collection[str], rows: Mapping[Key, Row], underlay_mtu: int
) -> dict[str, PortSettings | OvenbirdError]:
    """Return each port's settings, or the error that prevents reading them from the rows."""
    found: dict[str, PortSettings | OvenbirdError] = {}
    for port in ports:
        try:
            found[port] = _settings(port, rows, underlay_mtu)
        except OvenbirdError as error:
            found[port] = error
    return found


def _settings(port: str, rows: Mapping[Key, Mapping[str, Any]], underlay_mtu: int) -> PortSettings:
    declared = _object(Key("Port", port), rows)
    if declared is None or not declared.assigned.mac:
        raise Refused(f"Port/{port} is not declared", code="unknown_port", subject=port, hint="apply it first")
    assert isinstance(declared.spec, Port)
    network = _object(Key("Network", declared.spec.network), rows)
    if network is None:
        raise Refused(
            f"Network/{declared.spec.network} of Port/{port} is not declared", code="unknown_network", subject=port
        )
    assert isinstance(network.spec, Network)
    router = _object(Key("Router", network.spec.router), rows) if network.spec.router else None
    spec = router.spec if router is not None and isinstance(router.spec, Router) else None
    return settings_for(declared, network, spec, underlay_mtu)


def _object(key: Key, rows: Mapping[Key, Mapping[str, Any]]) -> Declared | None:
    """Return a stored object, or None if it does not exist. Raises `Refused` if its row cannot be parsed."""
    row = rows.get(key)
    if row is None:
        return None
    try:
        spec = stored_spec(key.kind, row["spec"])
        stored = json.loads(row["assigned"] or "{}")
        assigned = Assigned(address=_address(stored.get("address")), mac=_mac(stored.get("mac")))
    except (ValueError, AttributeError) as error:
        raise Refused(
            f"the stored {key} cannot be read: {error}",
            code="unreadable_object",
            subject=str(key),
            hint="apply it again; if that does not help, a newer version of Ovenbird may have written it",
        ) from error
    return Declared(kind=key.kind, name=key.name, spec=spec, assigned=assigned)


def _address(stored: object) -> str:
    return format_address(parse_address(str(stored))) if stored else ""


def _mac(stored: object) -> str:
    if not stored:
        return ""
    text = str(stored)
    if len(text) != _MAC_LENGTH:
        raise ValueError(f"{text!r} is not a MAC address")
    return parse_mac(text)


def _reference(row: Mapping[str, Any], field: str, also: str = "") -> str:
    """Return the object name in a spec field, provided that the field `also` is set too; otherwise ""."""
    try:
        spec = json.loads(row["spec"])
        name = spec.get(field) if not also or spec.get(also) is not None else None
    except ValueError, AttributeError:
        return ""
    return name if isinstance(name, str) else ""
