"""Resolves the next hops of tunnels in advance, for the userspace datapath.

ovs-vswitchd has its own ARP cache for tunnels, and drops the packet that finds no entry there; the kernel would queue
it. Without this, the first packet between two hosts is lost, and again after a restart or 15 idle minutes.
Entries that are set here (ovs-vswitchd(8), tnl/neigh/set) age and are updated like those that it learns.
"""

from __future__ import annotations

import asyncio
import random
import re
import socket
import struct
import time
from collections.abc import Mapping
from contextlib import closing, suppress

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.switch.database import remote_address
from ovenbird.host.wire.arp_probe import BROADCAST, ETH_P_ARP, ArpSocket
from ovenbird.ovsdb import OvsdbError, UnixctlError
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.plan.northbound.dns import PACKET_MARK
from ovenbird.process.daemons import daemon

# Lets DNS queries with a packet mark enter the tunnels of the userspace datapath.
#
# Before OVN 24.03, routers mark these queries (`plan.northbound.dns`). ovs-vswitchd routes a tunnel packet only by
# routes that have exactly its mark (ovs-vswitchd(8), ovs/route/add), and those that it copies from the kernel have
# none.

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


EVERY_S, REPLY_S = 1.0, 0.2
RESOLVED_S = 10.0
"""While all next hops are resolved, ovs-vswitchd is asked only this often, or when it or the tunnels change."""
MAX_REQUESTS = 16
"""ARP requests per round, whatever the size of the cluster."""


async def keep_tunnel_neighbors(chassis: Chassis) -> None:
    """Keep the next hops and marked routes of the tunnels until cancelled; return at once with the kernel datapath."""
    if chassis.datapath is not Datapath.NETDEV:
        return
    await chassis.settled.wait()
    next_hops: dict[str, str] = {}
    routes, due_s = "", 0.0
    seen: object = None
    while True:
        now = (chassis.vswitchd, chassis.replica and chassis.replica.version)
        if now != seen or time.monotonic() >= due_s:
            seen, due_s = now, 0.0
            next_hops = {remote: next_hops.get(remote, remote) for remote in _remotes(chassis)}
            with suppress(OvsdbError, OSError):  # ovs-vswitchd or the bridge is down; other checks report that
                were_resolved = await _resolve(chassis.vswitchd_spec, next_hops)
                before, routes = routes, await copy_routes(chassis.vswitchd_spec, routes)
                due_s = time.monotonic() + RESOLVED_S if were_resolved and routes == before else 0.0
        await asyncio.sleep(EVERY_S)


def _remotes(chassis: Chassis) -> set[str]:
    """Return the remote IPv4 addresses of the tunnels."""
    ports = chassis.replica.table("Port").values() if chassis.replica is not None else ()
    return {remote for remote in map(remote_address, ports) if remote and ":" not in remote}


async def _resolve(vswitchd: daemon.DaemonSpec, next_hops: dict[str, str]) -> bool:
    """Resolve the next hops that are not cached, record them by remote address, and return whether none was missing."""
    shown = await daemon.appctl(vswitchd, "tnl/neigh/show") if next_hops else ""
    cached = {line.split()[0] for line in shown.splitlines() if line.strip() and "STALE" not in line}
    missing = [remote for remote, hop in next_hops.items() if hop not in cached]
    wanted: dict[str, dict[str, str]] = {}  # bridge -> next hop -> own address
    # Choose at random, so that hosts that are down do not starve the others.
    for remote in random.sample(missing, min(len(missing), MAX_REQUESTS)):
        with suppress(UnixctlError, KeyError):  # no route
            words = (await daemon.appctl(vswitchd, "ovs/route/lookup", remote)).split()
            route = dict(zip(words[::2], words[1::2], strict=False))
            hop = next_hops[remote] = remote if route["gateway"] == "::" else route["gateway"]
            if hop not in cached:
                wanted.setdefault(route["dev"], {})[hop] = route["src"]
    for bridge, senders in wanted.items():
        # ovs-vswitchd snoops replies too, but not those that match a cached datapath flow.
        for hop, mac in (await _arp_resolve(bridge, senders)).items():
            await daemon.appctl(vswitchd, "tnl/neigh/set", bridge, hop, mac)
    return not missing


async def _arp_resolve(bridge: str, senders: Mapping[str, str]) -> dict[str, str]:
    """Return the MAC address of each next hop that replies."""
    with closing(ArpSocket(bridge)) as replies:
        for hop, sender in senders.items():
            _request(bridge, sender, hop)
        await asyncio.sleep(REPLY_S)
        return {who.address: mac.hex(":") for who, mac in replies.answers() if who.address in senders}


def _request(interface: str, sender: str, target: str) -> None:
    """Broadcast one ARP request. Not a probe from 0.0.0.0: a booting host would see an address conflict."""
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as link:
        link.bind((interface, 0))
        addresses = link.getsockname()[4] + socket.inet_aton(sender) + bytes(6) + socket.inet_aton(target)
        link.sendto(struct.pack("!HHBBH", 1, 0x0800, 6, 4, 1) + addresses, (interface, ETH_P_ARP, 0, 0, BROADCAST))
