"""The task that makes a chassis' established connections follow changes of ACLs, NAT and load balancer targets."""

from __future__ import annotations

import asyncio

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.conntrack.nat_sweep import NatSweep
from ovenbird.host.conntrack.security_group_sweep import AclSweep
from ovenbird.host.conntrack.table import Conntrack
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client


async def follow_changes(southbound: Client, layout: Layout, chassis: Chassis) -> None:
    """Run until cancelled."""
    await chassis.settled.wait()
    conntrack = Conntrack(chassis, layout)
    async with asyncio.TaskGroup() as group:
        group.create_task(AclSweep(chassis, conntrack, southbound).run())
        group.create_task(NatSweep(conntrack, southbound).run())
