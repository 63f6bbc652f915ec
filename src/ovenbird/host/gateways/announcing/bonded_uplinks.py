"""Makes a bond that changes its active member announce only the MAC addresses that this host serves.

A provider bridge remembers a MAC address for 300 s, unless a frame from its new place arrives. A host whose uplink is
down misses those frames. An announcement from that memory would take the traffic away from the new place.

For a Linux bond, this module tells `host.switch.bonds` what to announce. An Open vSwitch bond announces whatever its
bridge remembers, so the bridge is made to forget what has left. Compute hosts with uplinks need both as well.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Collection
from contextlib import suppress

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.gateways.announcing.admission_flows import AdmissionFlows
from ovenbird.host.openflow.connection import Connection
from ovenbird.host.wire.icmpv6 import frame
from ovenbird.model.cluster import INTEGRATION_BRIDGE, Host, Role
from ovenbird.model.errors import Unavailable
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client, OvsdbError, Replica, Row
from ovenbird.ovsdb.transaction import Condition
from ovenbird.plan.chassis.bonds import Departures, Learned, learned_locally, macs_in
from ovenbird.plan.chassis.controller_settings import controller_settings
from ovenbird.plan.gateway_host.announcing.schedule import Announcement
from ovenbird.process.daemons import daemon
from ovenbird.process.tasks import first_of

FORGOTTEN = "bond.macs_forgotten"
POLL_S, SETTLE_S = 1.0, 0.1
_TABLES = {"Port_Binding": ("logical_port", "parent_port", "mac", "port_security")}
_UNAVAILABLE = (OvsdbError, OSError, EOFError, TimeoutError, Unavailable)

_log = logging.getLogger(__name__)


def _where(ports: Collection[str]) -> dict[str, list[Condition]]:
    """Select these ports and their children. Without the name that no port has, no condition would select all."""
    names = ("", *sorted(ports))
    return {"Port_Binding": [(column, "==", name) for name in names for column in ("logical_port", "parent_port")]}


class BondedUplinks:
    """The MAC addresses behind the bonded uplinks of one host."""

    def __init__(self, host: Host, chassis: Chassis, layout: Layout, southbound: Client) -> None:
        self._host = host
        self._chassis = chassis
        self._layout = layout
        self._southbound = southbound
        self._bindings: Replica | None = None
        self._changed = asyncio.Event()
        self._admission = AdmissionFlows(layout.openflow_socket(INTEGRATION_BRIDGE), lambda: None)
        self._chassis_macs = macs_in(controller_settings(chassis.cluster, host)["ovn-chassis-mac-mappings"] or "")

    async def run(self) -> None:
        """Watch until cancelled. A host without a bond monitors nothing."""
        self._chassis.bonds.served_macs = self._to_announce
        await self._chassis.settled.wait()
        while not self._chassis.bonds.report:
            await asyncio.sleep(POLL_S)
        async with Replica(self._southbound, _TABLES, where=_where(())) as bindings, asyncio.TaskGroup() as group:
            self._bindings = bindings
            if Role.GATEWAY not in self._host.roles:  # on a gateway, the announcer reads these flows
                group.create_task(self._admission.run())
            group.create_task(self._follow(lambda: bindings))
            group.create_task(self._follow(lambda: self._chassis.replica))
            await self._watch(bindings)

    async def _follow(self, current: Callable[[], Replica | None]) -> None:
        """Wake `_watch` on each change, because a guest can come and go between two polls."""
        while True:
            if (replica := current()) is not None:
                async for _ in replica.changes():
                    self._changed.set()
            await asyncio.sleep(POLL_S)

    async def _watch(self, bindings: Replica) -> None:
        departures, forwarding = Departures(), self._chassis.forwarding
        while True:
            self._changed.clear()
            decision, now_s = forwarding.decision, time.monotonic()
            bindings.set_where(_where(self._chassis.ports.workloads()))
            if self._chassis.bonds.in_switch:
                routers = {address.mac for address in forwarding.seen.known}
                with suppress(*_UNAVAILABLE):  # the next round retries
                    await self._forget(departures.update(self._served(), routers, now_s))
                    departures.note_checked(now_s)
            await first_of(forwarding.change_from(decision, POLL_S), self._changed.wait())
            await asyncio.sleep(SETTLE_S)  # normally, the new gateway's announcement corrects the bridge

    def _interfaces(self) -> Collection[Row]:
        replica = self._chassis.replica
        return replica.table("Interface").values() if replica is not None else ()

    def _answering(self) -> frozenset[Announcement]:
        decision = self._chassis.forwarding.decision
        return frozenset() if decision.rules.is_blocked else decision.answering

    def _served(self) -> set[str]:
        """Return the MAC addresses of the routers, distributed floating IPs, guests and interfaces of this host."""
        served = {address.mac for address in self._answering()} | self._admission.macs | self._chassis_macs
        for interface in self._interfaces():
            served |= macs_in(interface["mac_in_use"] or "", interface["external_ids"].get("attached-mac", ""))
        # Not every hypervisor sets attached-mac. Without SB, the rows are as last known.
        plugged = self._chassis.ports.workloads()
        for binding in self._bindings.table("Port_Binding").values() if self._bindings is not None else ():
            if (binding["parent_port"] or binding["logical_port"]) in plugged:
                served |= macs_in(*binding["mac"], *binding["port_security"])
        return served

    async def _learned(self, physnet: str) -> list[Learned]:
        uplink = self._host.uplinks[physnet]
        members = self._chassis.bonds.in_switch.get(uplink, (uplink,))
        table = await daemon.appctl(
            self._chassis.vswitchd_spec, "fdb/show", self._host.bridge(physnet), timeout_s=POLL_S
        )
        return learned_locally(table, set(map(self._chassis.ports.number, members)))

    async def _to_announce(self, physnet: str) -> set[tuple[int, str]]:
        """Return the VLANs and MAC addresses to announce. The bridge supplies only the VLANs of what is served."""
        learned: list[Learned] = []
        with suppress(*_UNAVAILABLE):
            learned = await self._learned(physnet)
        served, answering, decision = self._served(), self._answering(), self._chassis.forwarding.decision
        served -= {address.mac for address in answering}
        senders = {(entry.vlan, entry.mac) for entry in learned}.union(self._chassis.bonds.flooding.get(physnet, ()))
        macs = {(vlan, mac) for vlan, mac in senders if mac in served}
        if decision.may_announce:
            routers = answering - decision.rules.suppressed
            macs |= {(address.vlan, address.mac) for address in routers if address.physnet == physnet}
        return macs

    async def _forget(self, departed: Collection[str]) -> None:
        """Remove MAC addresses from the bridges with an Open vSwitch bond, which can only be flushed as a whole."""
        for physnet, uplink in self._host.uplinks.items():
            if not departed or uplink not in self._chassis.bonds.in_switch:
                continue
            learned, bridge = await self._learned(physnet), self._host.bridge(physnet)
            if stale := sorted(entry.mac for entry in learned if entry.mac in departed):
                await daemon.appctl(self._chassis.vswitchd_spec, "fdb/flush", bridge, timeout_s=POLL_S)
                _log.info(FORGOTTEN, extra={"bridge": bridge, "macs": len(stale), "first": stale[0]})
                await self._teach(physnet, [entry for entry in learned if entry.mac not in departed])

    async def _teach(self, physnet: str, entries: Collection[Learned]) -> None:
        """Restore the entries of OVN's ports, or the bond would not announce a quiet guest at its next change."""
        patches = {interface["ofport"] for interface in self._interfaces() if interface["type"] == "patch"}
        frames = []
        for entry in entries:
            if entry.port in patches:
                rarp = frame(Announcement(localnet="", physnet=physnet, vlan=entry.vlan, mac=entry.mac, address=""))
                source = rarp[6:12]
                frames.append(
                    (entry.port, source + rarp[6:])
                )  # a frame to its own sender is learned, but not forwarded
        async with Connection(self._layout.openflow_socket(self._host.bridge(physnet))) as bridge:
            await bridge.send(frames)
