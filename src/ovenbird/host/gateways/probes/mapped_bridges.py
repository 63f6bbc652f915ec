"""Checks the bridges of a gateway's `bridge_mappings`, which other systems create and delete."""

import asyncio

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.gateways.announcing.announcer import Announcer
from ovenbird.host.gateways.probes.checks import GatewayHealthChecks
from ovenbird.host.switch.uplinks import mapped_bridge
from ovenbird.model.cluster import Host

POLL_S = 1.0


async def watch_mapped_bridges(host: Host, chassis: Chassis, announcer: Announcer, health: GatewayHealthChecks) -> None:
    """Check until cancelled. A bridge matters only while a router is on its network, as Incus creates it only then."""
    known = None
    in_use: set[str] = set()
    while True:
        if known is not announcer.known:
            known = announcer.known
            in_use = {address.physnet for address in known}
        for physnet, bridge in host.bridge_mappings.items():
            health.note_mapped_bridge(physnet, mapped_bridge(chassis.replica, bridge) if physnet in in_use else None)
        await asyncio.sleep(POLL_S)
