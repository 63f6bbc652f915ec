"""Warns about gateways that cannot yield their routers without a controller (ADR 0049). Pure."""

from __future__ import annotations

from collections.abc import Iterator

from ovenbird.model.cluster import Role
from ovenbird.model.problems import first_few
from ovenbird.plan.diagnosis.topology import Topology, Weakness, warning


def yield_findings(topology: Topology) -> Iterator[Weakness]:
    """Yield one warning for each cause."""
    gateways = [host for host in topology.cluster.hosts if Role.GATEWAY in host.roles]
    ports, busy = topology.ports or (), set((topology.places or {}).values())
    used = {physnet for port in ports for physnet in port.physnets}
    has_pinned = any(port.pinned_to for port in ports)
    causes = {
        "workloads run there": [host.name for host in gateways if host.name in busy],
        "routers on another uplink may still work": [host.name for host in gateways if len(host.physnets & used) > 1],
        "only a controller moves gateway routers": [host.name for host in gateways if has_pinned],
    }
    for why, names in causes.items():
        if names and used and len(gateways) > 1:
            message = f"while no controller is active, routers stay on {first_few(names)} if an uplink fails: {why}"
            yield warning(
                "gateway.cannot_yield", names[0], message, "see `ovenbird docs failover#without-a-controller`"
            )
