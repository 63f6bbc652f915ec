"""Creates the tasks that check a chassis' tunnels."""

from __future__ import annotations

from dataclasses import replace

from ovenbird.agent.sections import Section
from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.tunnels.checks import TunnelProbes
from ovenbird.model.cluster import Cluster, Host
from ovenbird.model.layout import Layout


def tunnel_section(cluster: Cluster, host: Host, layout: Layout, chassis: Chassis) -> Section:
    """Return the tasks and their report."""
    probes = TunnelProbes(host, chassis, layout, cluster.underlay_mtu)
    return Section({"tunnel-probes": probes.run}, lambda facts: replace(facts, tunnels=probes.report()))
