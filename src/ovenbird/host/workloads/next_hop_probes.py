"""Probes the workloads on this host that are next hops of ECMP routes, directly on their interfaces.

It uses ARP, or neighbor solicitations if only a workload's IPv6 address is a next hop. A prefix's only next hop is not
probed, because there is no alternative to it. The active controller withdraws dead next hops
(`plan.gateways.routes.ecmp`).
"""

import asyncio
import time
from collections.abc import Collection, Mapping
from contextlib import suppress

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.wire.arp_probe import Target
from ovenbird.host.wire.arp_prober import NextHops
from ovenbird.host.workloads.declared_port import ObjectReader, ObjectWatch, follow_ports, port_settings
from ovenbird.model.ipv6 import derived_address6
from ovenbird.model.reports.facts import CheckResult, State
from ovenbird.model.untrusted_json import read_object
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.gateway_host.probes.arp import Prober
from ovenbird.plan.gateway_host.probes.probed_hop import FAILURE_THRESHOLD
from ovenbird.plan.gateways.routes.next_hops import shared_vias
from ovenbird.plan.objects.port_settings import PortSettings

FRAMES_PER_S = 10
"""The budget for each workload. It gets five probes a second while it responds, and one while it does not."""
LATE_S = 1.3
"""After a longer delay of this process, a missing reply proves nothing."""
IDLE_S = 1.0
"""The interval for checking whether a next hop has appeared on this host."""
GONE_S = 5.0
"""How long a workload may have no interface. One that migrates is probed on its new host within this time."""


class WorkloadHops:
    """Probes the next hops among one host's workloads. `report` is for the host report."""

    def __init__(self, chassis: Chassis, objects: ObjectWatch, underlay_mtu: int) -> None:
        self._chassis = chassis
        self._underlay_mtu = underlay_mtu
        self._is_known = False
        """Whether `_wanted` reflects the current desired state."""
        self._objects = ObjectReader(objects, self._invalidate)
        self._local: Mapping[str, str] = {}
        self._wanted: Mapping[str, Target] = {}
        """Port -> the address to probe."""
        self._probers: dict[str, tuple[str, NextHops]] = {}
        """Port -> its interface and its prober."""
        self._gone_s: dict[str, float] = {}
        """Port -> when its interface disappeared (monotonic)."""
        self.report: Mapping[str, CheckResult] = {}

    async def run(self) -> None:
        """Probe until cancelled."""
        await self._chassis.settled.wait()
        last_s, local = time.monotonic(), self._local
        try:
            while True:
                replica = self._chassis.replica
                local = self._chassis.ports.workloads() if replica is not None and replica.synced else local
                if not self._is_known or local != self._local:
                    with suppress(OvsdbError):  # while the database is unreachable, keep the current targets
                        await self._select_targets(local)
                late = time.monotonic() - last_s > LATE_S
                last_s = time.monotonic()
                self._set_report({port: self._finding(port, late=late) for port in self._wanted})
                await asyncio.sleep(min((hops.prober.pause_s for _, hops in self._probers.values()), default=IDLE_S))
        finally:
            for _, hops in self._probers.values():
                hops.close()

    def _invalidate(self) -> None:
        self._is_known = False

    async def _select_targets(self, local: Mapping[str, str]) -> None:
        """Determine which workloads are next hops, among those that are or were on this host."""
        ports, self._is_known = {*local, *self._wanted}, True
        try:
            rows = await follow_ports(self._objects, ports, all_routers=True)
        except OvsdbError:
            self._is_known = False
            raise
        vias = shared_vias(read_object(row["spec"]) for key, row in rows.items() if key.kind == "Router")
        specs = {key.name: read_object(row["spec"]) for key, row in rows.items() if key.kind == "Port"}
        ports -= {port for port, spec in specs.items() if spec.get("holders")}  # a virtual IP never has a workload
        settings = port_settings(ports, rows, self._underlay_mtu) if vias else {}
        targets = {port: _target(one, vias) for port, one in settings.items() if isinstance(one, PortSettings)}
        self._local = local
        self._wanted = {port: target for port, target in targets.items() if target is not None}
        for port, (interface, hops) in list(self._probers.items()):
            if port not in self._wanted or local.get(port, interface) != interface:
                hops.close()
                del self._probers[port]
        for port, target in self._wanted.items():
            if port in local and port not in self._probers:
                self._probers[port] = (local[port], NextHops(local[port], Prober(FRAMES_PER_S, slows_down=False)))
            if port in self._probers:
                self._probers[port][1].set_targets({port: target})

    def _finding(self, port: str, *, late: bool) -> CheckResult:
        before = self.report.get(port, CheckResult())
        if port in self._local:
            self._gone_s.pop(port, None)
            hops = self._probers[port][1]
            # Probes and replies do not pass through the switch, so its state cannot explain a missing reply.
            found = hops.tick(count_misses=not late)[port]
            # For the same reason, a workload that has never replied counts as dead, unlike an external next hop.
            # It is probed once a second, so the sixth miss comes 5 s after the first probe.
            is_dead = found.state is State.UNKNOWN and hops.prober.hops[port].missed > FAILURE_THRESHOLD
            return CheckResult(State.BAD, found.evidence) if is_dead else found
        gone_s = time.monotonic() - self._gone_s.setdefault(port, time.monotonic())
        if gone_s < GONE_S:
            return before
        return CheckResult(State.BAD, "its interface no longer exists")

    def _set_report(self, found: Mapping[str, CheckResult]) -> None:
        if found != self.report:
            self.report = found
            self._chassis.news.set()


def _target(has: PortSettings, vias: Collection[str]) -> Target | None:
    """Return the address to probe a workload at, or None if it is not a next hop."""
    own = [has.address.partition("/")[0], *([derived_address6(has.prefix6, has.mac)] if has.prefix6 else [])]
    return next((Target(address) for address in own if address in vias), None)
