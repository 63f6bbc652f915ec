"""Lets DNS queries with a packet mark enter the tunnels of the userspace datapath.

Before OVN 24.03, routers mark these queries (`plan.northbound.dns`). ovs-vswitchd routes a tunnel packet only by routes
that have exactly its mark (ovs-vswitchd(8), ovs/route/add), and those that it copies from the kernel have none.
"""

from __future__ import annotations

import re
from contextlib import suppress

from ovenbird.ovsdb import UnixctlError
from ovenbird.plan.northbound.dns import PACKET_MARK
from ovenbird.process.daemons import daemon

_KERNEL_ROUTE = re.compile(r"^Cached: (\S+) dev (\S+)(?: GW (\S+))? SRC \S+$", re.MULTILINE)


async def copy_routes(vswitchd: daemon.DaemonSpec, previous: str) -> str:
    """Add a marked copy of each route, unless the table is still `previous`. Return the resulting table."""
    table = await daemon.appctl(vswitchd, "ovs/route/show")
    if table == previous:
        return table
    # Old copies are replaced but never deleted, because ovs/route/del also removes the bridge's tunnel endpoints.
    for route in _KERNEL_ROUTE.findall(table):
        with suppress(UnixctlError):  # the interface has lost its address
            await daemon.appctl(vswitchd, "ovs/route/add", *filter(None, route), f"pkt_mark={PACKET_MARK}")
    after = await daemon.appctl(vswitchd, "ovs/route/show")
    return after if set(_KERNEL_ROUTE.findall(after)) == set(_KERNEL_ROUTE.findall(table)) else ""
