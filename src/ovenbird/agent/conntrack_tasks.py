"""The task that makes a chassis' established connections follow changes of ACLs, NAT and load balancer targets."""

from __future__ import annotations

import asyncio

from ovenbird.host.chassis.acl_sweep import AclSweep
from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.conntrack import Conntrack
from ovenbird.host.chassis.nat_sweep import NatSweep
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client


async def follow_changes(southbound: Client, layout: Layout, chassis: Chassis) -> None:
    """Run until cancelled."""
    await chassis.settled.wait()
    conntrack = Conntrack(chassis, layout)
    async with asyncio.TaskGroup() as group:
        group.create_task(AclSweep(chassis, conntrack, southbound).run())
        group.create_task(NatSweep(conntrack, southbound).run())
