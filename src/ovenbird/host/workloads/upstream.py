"""Probes the upstream routers from a compute host, whose uplink may have a carrier but no connectivity.

Only distributed floating IPs depend on that uplink, and they do not fail over. Probing is slow because every compute
host of a large cluster probes the same router.
"""

import asyncio
from contextlib import suppress

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.wire.arp_probe import Target
from ovenbird.host.wire.arp_prober import NextHops
from ovenbird.host.workloads.declared_port import ObjectReader, ObjectWatch
from ovenbird.model.cluster import Host
from ovenbird.model.objects.kinds import Key
from ovenbird.model.reports.facts import CheckResult
from ovenbird.model.untrusted_json import read_object
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.gateway_host.probes.arp import Prober
from ovenbird.plan.gateways.routes.next_hops import hops_to_probe
from ovenbird.plan.objects.names import localnet_port

PROBE_S = 5.0
RETRY_S = 1.05
"""The interval while a router has missed a probe, but is not down yet."""
UNLIMITED_FRAMES_PER_S = 100_000
"""Every router is probed in every round. The length of the rounds is what limits the rate."""


class UpstreamProber:
    """Probes the next hops of the external networks that OVN connected to this host. `report` has the results."""

    def __init__(self, host: Host, chassis: Chassis, objects: ObjectWatch) -> None:
        self.report: dict[str, CheckResult] = {}
        self._chassis = chassis
        self._networks = ObjectReader(objects)
        self._probes = {
            physnet: NextHops(host.bridge(physnet), Prober(UNLIMITED_FRAMES_PER_S, slows_down=False))
            for physnet in host.uplinks
        }

    async def run(self) -> None:
        """Probe until cancelled."""
        try:
            while True:
                await self._probe()
                has_suspect = any(probes.prober.has_suspect for probes in self._probes.values())
                await asyncio.sleep(RETRY_S if has_suspect else PROBE_S)
        finally:
            for probes in self._probes.values():
                probes.close()

    async def _probe(self) -> None:
        ports, found = self._chassis.ports.logical(), dict[str, CheckResult]()
        connected = {name for port in ports if localnet_port(name := port.rpartition("_")[0]) == port}
        with suppress(OvsdbError):  # while the database is unreachable, probe the networks that are known
            await self._networks.read({Key("ExternalNetwork", name) for name in connected}, RETRY_S)
        specs = {key.name: read_object(row["spec"]) for key, row in self._networks.rows().items()}
        for physnet, probes in self._probes.items():
            hops = hops_to_probe({name: spec for name, spec in specs.items() if spec.get("physnet") == physnet}, ())
            probes.set_targets(
                {name: Target(hop.address, hop.vlan) for name, hop in hops.items() if ":" not in hop.address}
            )
            found |= probes.tick(count_misses=self._chassis.held is False)
        self.report = found
