"""Reads the settings of this host's ports from the Ovenbird database whenever the desired state changes.

All ports and their networks are read together, because one query per port and change would be the database's main load.
Row contents are untrusted text. They are parsed here, and a parse error affects only that port.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Collection, Mapping
from typing import Any

from ovenbird.model.addresses import format_address, parse_address, parse_mac
from ovenbird.model.errors import OvenbirdError, Refused
from ovenbird.model.objects import KINDS, Assigned, Declared, Key, Network, Port, Router
from ovenbird.ovsdb import Client, Transaction
from ovenbird.plan.declared.port_settings import PortSettings, settings_for
from ovenbird.plan.declared.rows import row_uuid

READ_S = 5
_MAC_LENGTH = 17


class DeclaredPorts:
    """The settings of the ports that are attached on this host."""

    def __init__(self, client: Client, ports: Callable[[], Collection[str]], underlay_mtu: int) -> None:
        """`ports` returns the names of the ports that should currently be attached."""
        self.version = 0
        """Incremented on each change of the desired state."""
        self._client = client
        self._ports = ports
        self._underlay_mtu = underlay_mtu
        self._known: dict[str, PortSettings | OvenbirdError] = {}
        self._known_version = -1
        self._reading = asyncio.Lock()

    def invalidate(self) -> None:
        """Invalidate the cached settings, because the desired state changed."""
        self.version += 1

    async def settings(self, port: str) -> PortSettings:
        """Return a port's settings. Raises `Refused` if they are invalid, or `OvsdbError` if the read fails."""
        async with self._reading:
            while self._known_version != self.version or port not in self._known:
                version = self.version
                self._known = await read_ports(self._client, {port, *self._ports()}, self._underlay_mtu)
                self._known_version = version
            found = self._known[port]
        if isinstance(found, OvenbirdError):
            raise found
        return found


async def read_ports(
    client: Client, ports: Collection[str], underlay_mtu: int
) -> dict[str, PortSettings | OvenbirdError]:
    """Return each port's settings, or the error that prevents reading them. Raises `OvsdbError`."""
    rows = await _read(client, {Key("Port", port) for port in ports})
    wanted = {Key("Network", name) for row in rows.values() if (name := _reference(row, "network"))}
    rows |= await _read(client, wanted)
    # The router affects the MTU of VLAN networks (`plan.declared.mtu`).
    behind = {Key("Router", name) for key in wanted & rows.keys() if (name := _reference(rows[key], "router", "vlan"))}
    rows |= await _read(client, behind)
    found: dict[str, PortSettings | OvenbirdError] = {}
    for port in ports:
        try:
            found[port] = _settings(port, rows, underlay_mtu)
        except OvenbirdError as error:
            found[port] = error
    return found


async def declared_among(client: Client, ports: Collection[str], *, timeout_s: float) -> frozenset[str]:
    """Return the names that are declared Ports. Raises `OvsdbError`."""
    return frozenset(key.name for key in await _read(client, {Key("Port", port) for port in ports}, timeout_s))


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
        spec = KINDS[key.kind].model_validate_json(row["spec"])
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
    except (ValueError, AttributeError):
        return ""
    return name if isinstance(name, str) else ""


async def _read(client: Client, keys: Collection[Key], timeout_s: float = READ_S) -> dict[Key, Mapping[str, Any]]:
    if not keys:
        return {}
    txn, ordered = Transaction(), sorted(keys)
    for key in ordered:
        txn.select("Object", where=[("_uuid", "==", row_uuid("Object", str(key)))], columns=["spec", "assigned"])
    result = await client.transact(txn, timeout_s=timeout_s)
    return {key: rows[0] for at, key in enumerate(ordered) if (rows := result.rows(at))}
