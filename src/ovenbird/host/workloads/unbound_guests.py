"""Counts the workloads in this host's switch, detects unbound or flapping ports, and releases leftover ones.

This module reports only what the switch shows. The central hosts determine the cause, and whether a guest has its
port's MAC address.
"""

import asyncio
import logging
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.switch.link import has_interface, replaced_interfaces
from ovenbird.host.workloads.guests import DATABASE, WRITE_S, plugged_in
from ovenbird.model.cluster import INTEGRATION_BRIDGE
from ovenbird.model.layout import Layout
from ovenbird.model.reports.sections import WorkloadsReport
from ovenbird.ovsdb import Client, OvsdbError, Replica, Row, Transaction
from ovenbird.plan.chassis.guests import IFACE_ID, MAX_REPORTED, Guest, port_of, update_guests, why_ignored
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.daemons import daemon

_log = logging.getLogger(__name__)

POLL_S = 1.0
QUERY_S = 2.0
INSTALLED, INSTALLED_AT = "ovn-installed", "ovn-installed-ts"
"""ovn-controller sets both when it binds an interface, and removes only the first when it releases it."""


class UnboundGuests:
    """Polls the switch. `ports`, `macs` and `report` are for the host report."""

    def __init__(self, chassis: Chassis, southbound: Client) -> None:
        self._chassis = chassis
        self._southbound = southbound
        self._guests: Mapping[str, Guest] = {}
        self._rows: set[str] = set()
        self._is_localport: Mapping[str, bool] = {}
        self._dead: Mapping[str, str] = {}
        self.ports: tuple[str, ...] = ()
        self.macs: Mapping[str, str] = {}
        self.report: WorkloadsReport | None = None

    async def run(self) -> None:
        """Poll until cancelled."""
        await self._chassis.settled.wait()
        while True:
            replica, before = self._chassis.replica, (self.ports, self.macs, self.report)
            if replica is not None and replica.synced:
                await self._update(plugged_in(replica), time.monotonic())
            else:
                self.report = None
            if before != (self.ports, self.macs, self.report):
                self._chassis.news.set()
            await asyncio.sleep(POLL_S)

    async def _update(self, interfaces: Sequence[Row], now_s: float) -> None:
        ids, stale = _by_port(interfaces)
        installed_at = {port: one.get(INSTALLED_AT, "") if INSTALLED in one else "" for port, one in ids.items()}
        # A guest that was plugged in again has not lost its binding to another.
        new = {row["external_ids"].get(IFACE_ID) for row in interfaces if row.uuid not in self._rows}
        self._rows = {row.uuid for row in interfaces}
        kept = {port: guest for port, guest in self._guests.items() if port not in new}
        self._guests = guests = update_guests(kept, installed_at, now_s)
        self.macs = {port: one["attached-mac"] for port, one in ids.items() if "attached-mac" in one}
        unstable = [port for port, guest in guests.items() if guest.is_unstable(now_s)]
        if len(unstable) > MAX_REPORTED:
            unstable = await self._without_localports(unstable)
        # If SB cannot be asked, ports that look like guests come first.
        unstable.sort(key=lambda port: (INSTALLED_AT not in ids[port], port not in self.macs, port))
        self.ports = tuple(sorted(unstable[:MAX_REPORTED]))
        # A guest that starts or stops has its link down for a moment.
        before, self._dead = self._dead, _dead_interfaces(interfaces, self._chassis.datapath)
        lasting = sorted(self._dead.keys() & before.keys(), key=lambda port: (port not in ids, port))
        self.report = WorkloadsReport(
            plugged=len(ids),
            flapping=tuple(port for port in self.ports if guests[port].is_flapping(now_s)),
            once_bound=tuple(port for port in self.ports if INSTALLED_AT in ids[port]),
            stopped=tuple(sorted(stale - ids.keys()))[:MAX_REPORTED],
            dead={port: self._dead[port] for port in lasting[:MAX_REPORTED]},
        )

    async def _without_localports(self, ports: list[str]) -> list[str]:
        """Omit ports that are never bound, such as Neutron's metadata ports, so that they do not crowd out guests."""
        if self._southbound.connected and not self._is_localport.keys() >= set(ports):
            query = Transaction()
            query.select("Port_Binding", where=[("type", "==", "localport")], columns=["logical_port"])
            with suppress(OvsdbError):  # the next poll retries
                rows = (await self._southbound.transact(query, timeout_s=QUERY_S)).rows(0)
                localports = {row["logical_port"] for row in rows}
                self._is_localport = {port: port in localports for port in ports}
        return [port for port in ports if not self._is_localport.get(port)]


def _by_port(interfaces: Iterable[Row]) -> tuple[dict[str, Mapping[str, str]], set[str]]:
    """Return the `external_ids` of live interfaces by the port that they name, and the ports that stale ones hold."""
    live, stale = {}, set()
    # If two interfaces name the same port, the bound one counts.
    for row in sorted(interfaces, key=lambda row: (INSTALLED in row["external_ids"], row.uuid)):
        ids = row["external_ids"]
        if port := port_of(row["name"], row["type"], ids):
            # When a device is deleted, the userspace datapath keeps its ofport, and OVN its binding.
            if row["ofport"] != -1 and row["mac_in_use"]:
                live[port] = ids
            elif INSTALLED in ids:
                stale.add(port)
    return live, stale


def _dead_interfaces(interfaces: Sequence[Row], datapath: Datapath) -> dict[str, str]:
    """Return why interfaces cannot pass packets, by the port that they name. Those of stopped guests do not count."""
    dead, working = dict[str, str](), set[str]()
    replaced = _replaced(interfaces) if datapath is Datapath.NETDEV else ()
    for row in interfaces:
        name, ids = row["name"], row["external_ids"]
        port = port_of(name, row["type"], ids)
        if not port:
            if name != INTEGRATION_BRIDGE and (why := why_ignored(name, row["type"], ids)):
                dead[name] = why
        elif name in replaced or (row["error"] and has_interface(name)):
            why = row["error"] or "it was deleted and created again"
            dead[port] = f"Open vSwitch cannot use its interface {name} ({why.replace(';', ',')}); restart the guest"
        elif row["link_state"] == "down" and has_interface(name):
            dead[port] = f"its interface {name} is down; set the link up, on the host and in the guest"
        elif row["link_state"] == "up":
            working.add(port)
    return {port: why for port, why in dead.items() if port not in working}


def _replaced(interfaces: Iterable[Row]) -> list[str]:
    """Return the open interfaces whose device is not the one that the userspace datapath reads."""
    names = [row["name"] for row in interfaces if row["type"] in ("", "system") and row["ofport"] not in (None, -1)]
    return replaced_interfaces(names) if names else []


GUEST_RELEASED = "guest.released"


async def release_deleted_devices(chassis: Chassis, layout: Layout) -> None:
    """Close the ports without a device whose binding flaps, until cancelled.

    When a device is deleted, the userspace datapath keeps its ofport, so ovn-controller takes the binding back from the
    guest's new host twice a second. The kernel datapath drops such a port. This does the same, and leaves the Open
    vSwitch database's rows to their owner: the port is opened again if its device returns. A port whose device
    has been replaced is closed for that reason.
    """
    await chassis.settled.wait()
    leftovers: Mapping[str, Guest] = {}
    while True:
        await asyncio.sleep(POLL_S)
        replica, now_s = chassis.replica, time.monotonic()
        if chassis.datapath is not Datapath.NETDEV or replica is None or not replica.synced:
            continue
        leftovers = update_guests(leftovers, _without_device(replica), now_s)
        flapping = [name for name, leftover in leftovers.items() if leftover.is_flapping(now_s)]
        guests = (row for row in plugged_in(replica) if not chassis.ports.attached_mtu(row["name"]))
        for name in (*flapping, *_replaced(guests)):
            if not repair_pause.is_active:
                with suppress(OvsdbError, OSError):  # the next poll retries
                    await _close_port(chassis, layout, name)


def _without_device(replica: Replica) -> dict[str, str]:
    """Return the open interfaces whose device was deleted, with the time at which their port was last installed."""
    return {
        row["name"]: row["external_ids"].get(INSTALLED_AT, "")
        for row in plugged_in(replica)
        if row["type"] in ("", "system") and row["ofport"] != -1 and not row["mac_in_use"]
        if not has_interface(row["name"])
    }


async def _close_port(chassis: Chassis, layout: Layout, name: str) -> None:
    try:
        await daemon.appctl(chassis.vswitchd_spec, "dpctl/del-if", "netdev@ovs-netdev", name)
        _log.warning(GUEST_RELEASED, extra={"interface": name})
    finally:
        # ovs-vswitchd updates the ofport only when it reconfigures.
        async with Client(DATABASE, [layout.ovs_socket], leader_only=False) as client:
            await client.wait_connected(timeout_s=WRITE_S)
            txn = Transaction(f"ovenbird agent: release {name}")
            txn.mutate("Open_vSwitch", "next_cfg", "+=", 1, where=[])
            await client.transact(txn, timeout_s=WRITE_S)
