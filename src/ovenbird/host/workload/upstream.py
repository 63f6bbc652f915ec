"""Probes the upstream routers from a compute host, whose uplink may have a carrier but no connectivity.

Only distributed floating IPs depend on that uplink, and they do not fail over. Probing is slow because every compute
host of a large cluster probes the same router.
"""

from __future__ import annotations

import asyncio
import time

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.wire.arp_probe import Target
from ovenbird.host.wire.next_hops import NextHops
from ovenbird.model.cluster import Host
from ovenbird.model.facts import Finding
from ovenbird.model.untrusted_json import read_object
from ovenbird.ovsdb import Client, Replica
from ovenbird.plan.declared.names import localnet_port
from ovenbird.plan.gateways.next_hops import hops_to_probe
from ovenbird.plan.gateways.probing import SLOW_INTERVAL_S

PROBE_S = 5.0
_TABLES = {"Object": ("kind", "name", "spec")}
_WHERE = {"Object": [("kind", "==", "ExternalNetwork")]}


class UpstreamProber:
    """Probes the next hops of the external networks that OVN connected to this host. `report` has the results."""

    def __init__(self, host: Host, chassis: Chassis, client: Client) -> None:
        self.report: dict[str, Finding] = {}
        self._chassis = chassis
        self._client = client
        self._probes = {physnet: NextHops(host.bridge(physnet)) for physnet in host.uplinks}

    async def run(self) -> None:
        """Probe until cancelled."""
        try:
            async with Replica(self._client, _TABLES, where=_WHERE) as replica:
                while True:
                    self._probe(replica)
                    await asyncio.sleep(
                        SLOW_INTERVAL_S if any(each.has_suspect for each in self._probes.values()) else PROBE_S
                    )
        finally:
            for probes in self._probes.values():
                probes.close()

    def _probe(self, replica: Replica) -> None:
        connected, found = self._chassis.logical_ports(), dict[str, Finding]()
        rows = (row for row in replica.table("Object").values() if localnet_port(row["name"]) in connected)
        specs = {row["name"]: read_object(row["spec"]) for row in rows}
        for physnet, probes in self._probes.items():
            hops = hops_to_probe({name: spec for name, spec in specs.items() if spec.get("physnet") == physnet}, ())
            probes.set_targets(
                {name: Target(hop.address, hop.vlan) for name, hop in hops.items() if ":" not in hop.address}
            )
            found |= probes.tick(count_misses=self._chassis.held is False, switch_alive_s=time.monotonic())
        self.report = found
