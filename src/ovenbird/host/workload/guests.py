"""Binds guests that nobody attached: whoever plugs an interface into br-int names its port.

libvirt writes the name into Open vSwitch as `port-profile`: for `iface-id`, by which ovn-controller binds, it takes
nothing but a UUID. Incus and LXC say no more than what the interface is called. So a guest has its port wherever it
starts.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator

from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client, Replica, Row, Transaction
from ovenbird.plan.host.switch import INTEGRATION_BRIDGE
from ovenbird.process.hands_off import hands_off

DATABASE = "Open_vSwitch"
GUEST_BOUND = "guest.bound"
WRITE_S = 5.0
COLUMNS = {"Bridge": ("name", "ports"), "Port": ("interfaces",), "Interface": ("name", "type", "external_ids")}

_log = logging.getLogger(__name__)


class Guests:
    """Looks at interfaces that come and change; `run` until cancelled."""

    def __init__(self, layout: Layout, client: Client) -> None:
        self._client = client
        self._remotes = [layout.ovs_socket]

    async def run(self) -> None:
        """Bind for ever."""
        async with Client(DATABASE, self._remotes, leader_only=False) as client, Replica(client, COLUMNS) as replica:
            async for _ in replica.changes():
                await hands_off.over()
                for uuid, row in _plugged_in(replica):
                    port = port_named(row["name"], row["type"], row["external_ids"])
                    if port:
                        txn = Transaction(f"{row['name']} is Port/{port}")
                        txn.update("Interface", {"external_ids": {**row["external_ids"], "iface-id": port}}, uuid=uuid)
                        await client.transact(txn, timeout_s=WRITE_S)
                        _log.info(GUEST_BOUND, extra={"interface": row["name"], "port": port})


def port_named(interface: str, kind: str, ids: dict[str, str]) -> str:
    """Return the port that an interface is to be bound to, "" if it is bound already or is no guest's."""
    if profile := ids.get("port-profile"):
        return profile if ids.get("iface-id") != profile else ""
    return interface if kind in ("", "system") and "iface-id" not in ids else ""


def _plugged_in(replica: Replica) -> Iterator[tuple[str, Row]]:
    """Yield the interfaces of br-int."""
    ports, interfaces = replica.table("Port"), replica.table("Interface")
    for bridge in replica.table("Bridge").values():
        for port in bridge["ports"] if bridge["name"] == INTEGRATION_BRIDGE else ():
            for uuid in ports[port]["interfaces"] if port in ports else ():
                if uuid in interfaces:
                    yield uuid, interfaces[uuid]
