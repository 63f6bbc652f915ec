"""Checks what no other task of a chassis would notice: flows, drops, harmful settings, and a compute host's uplinks."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from contextlib import suppress

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.switch_drops import SwitchDrops
from ovenbird.host.switch.uplinks import ProviderBridges, carrier
from ovenbird.host.wire.openflow import Change, Connection
from ovenbird.model.bridge_names import INTEGRATION_BRIDGE
from ovenbird.model.cluster import Host, Role
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import Finding, State
from ovenbird.plan.chassis.evidence import FLOWS, OPENFLOW_VERSION, TLS_KEYS, uplink_name
from ovenbird.plan.chassis.switch import OPENFLOW, usable_protocols, vlan_bridge
from ovenbird.process.system.keys import tls_of

RECONNECT_S = 0.5
EMPTY_S = 10.0
"""How long br-int may have no flows. A starting ovn-controller deletes all flows before it installs them."""
SAVE_INPORT_TABLE = 64
"""A small table that always has a flow of ovn-controller (ovn-architecture(7), "Architectural Physical Life Cycle")."""


class SwitchChecks:
    """The checks of one chassis."""

    def __init__(self, host: Host, chassis: Chassis, layout: Layout) -> None:
        self._chassis = chassis
        self._managed = {INTEGRATION_BRIDGE, *map(host.bridge, host.physnets), *map(vlan_bridge, host.uplinks)}
        self._socket = layout.ovs_run / f"{INTEGRATION_BRIDGE}.mgmt"
        self._uplinks = (
            {} if Role.GATEWAY in host.roles else host.uplinks
        )  # a gateway's health checks cover its uplinks
        self.drops = SwitchDrops(chassis)
        self._bridges = ProviderBridges(host)
        self._flows: set[bytes] | None = None
        """None while they cannot be read."""
        self._empty_since_s = 0.0

    def report(self) -> dict[str, Finding]:
        """Return the results for the host report."""
        found = {FLOWS: self._flows_finding(), **self._chassis.addresses.report(), **self.drops.report()}
        for physnet, interface in self._uplinks.items():
            link = carrier(interface)
            bridge = self._bridges.check(self._chassis.replica, physnet, interface)
            found[uplink_name(physnet)] = bridge if link.state is State.OK else link
        return found | {name: Finding(State.BAD, why) for name, why in self._harmful_settings()}

    def _harmful_settings(self) -> Iterator[tuple[str, str]]:
        replica, tls = self._chassis.replica, tls_of(self._chassis.cluster)
        if replica is None or not replica.synced:
            return
        bridges = (row for row in replica.table("Bridge").values() if row["name"] in self._managed)
        if names := sorted(row["name"] for row in bridges if usable_protocols(row["protocols"]) != row["protocols"]):
            why = f"OpenFlow version negotiation with {', '.join(names)} fails, because `protocols` lacks {OPENFLOW}"
            yield OPENFLOW_VERSION, why
        for row in replica.table("SSL").values():
            if tls is not None and row["private_key"] != str(tls.private_key):
                yield TLS_KEYS, f"Open vSwitch's SSL table makes ovn-controller use the key {row['private_key']}"

    def _flows_finding(self) -> Finding:
        if self._flows is None:
            return Finding(State.UNKNOWN, f"{INTEGRATION_BRIDGE} does not respond to OpenFlow requests")
        if self._flows:
            return Finding(State.OK)
        if time.monotonic() - self._empty_since_s < EMPTY_S:
            return Finding(State.UNKNOWN, f"{INTEGRATION_BRIDGE} has no flows yet")
        return Finding(State.BAD, f"{INTEGRATION_BRIDGE} has none of OVN's flows, so it drops every packet")

    async def run(self) -> None:
        """Monitor the flows until cancelled, across restarts of ovs-vswitchd."""
        while True:
            with suppress(OSError, EOFError, OvenbirdError):
                await self._follow_flows()
            await asyncio.sleep(RECONNECT_S)

    async def _follow_flows(self) -> None:
        async with Connection(self._socket) as bridge:
            bridge.monitor_table(SAVE_INPORT_TABLE)
            self._flows, self._empty_since_s = set(), time.monotonic()
            try:
                while True:
                    changes, _ = await bridge.next_changes()
                    for each in changes:
                        (self._flows.discard if each.change is Change.GONE else self._flows.add)(each.identity)
                        self._empty_since_s = time.monotonic()
            finally:
                self._flows = None
