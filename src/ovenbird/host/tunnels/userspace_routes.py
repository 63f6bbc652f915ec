"""Gives the userspace datapath the routes and the resolved next hops that its tunnels need.

ovs-vswitchd has its own ARP cache for tunnels, and drops the packet that finds no entry there; the kernel would queue
it. Without this, the first packet between two hosts is lost, and again after a restart or 15 idle minutes.
Entries that are set here (ovs-vswitchd(8), tnl/neigh/set) age and are updated like those that it learns.
"""

import asyncio
import random
import re
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.switch.database import remote_addresses
from ovenbird.host.wire.arp_probe import BROADCAST, ArpSocket, Target
from ovenbird.ovsdb import OvsdbError, UnixctlError
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.plan.northbound.dns import PACKET_MARK
from ovenbird.process.daemons import daemon

_KERNEL_ROUTE = re.compile(r"^Cached: (\S+) dev (\S+)(?: GW (\S+))? SRC \S+$", re.MULTILINE)


async def copy_routes(vswitchd: daemon.DaemonSpec, previous: str) -> str:
    """Add a marked copy of each route, unless the table is still `previous`. Return the resulting table.

    Before OVN 24.03, routers mark DNS queries (`plan.northbound.dns`). ovs-vswitchd routes a tunnel packet only by
    routes that have exactly its mark (ovs-vswitchd(8), ovs/route/add), and those that it copies from the kernel have
    none.
    """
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
VERIFY_EVERY_S, VERIFY_REPLY_S = 3.0, 1.0
_NEIGHBOR = re.compile(r"^(\S+) +([0-9a-f:]{17}) +\S+$", re.MULTILINE)
"""An entry of `tnl/neigh/show` that is neither stale nor incomplete."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _NextHop:
    address: str
    bridge: str
    source: str
    """This host's address on the bridge."""


async def keep_tunnel_neighbors(chassis: Chassis) -> None:
    """Keep the next hops and marked routes of the tunnels until cancelled; return at once with the kernel datapath."""
    if chassis.datapath is not Datapath.NETDEV:
        return
    await chassis.settled.wait()
    next_hops: dict[str, str] = {}
    routes, due_s = "", 0.0
    seen: object = None
    while True:
        now = (chassis.vswitchd, chassis.replica and chassis.replica.version, chassis.assumptions.internals)
        if now != seen or time.monotonic() >= due_s:
            seen, due_s = now, 0.0
            next_hops = {remote: next_hops.get(remote, remote) for remote in _remotes(chassis)}
            with suppress(OvsdbError, OSError):  # ovs-vswitchd or the bridge is down; other checks report that
                were_resolved = await _resolve(chassis.vswitchd_spec, next_hops)
                before, internals = routes, chassis.assumptions.internals
                if internals.version and internals.needs_marked_routes:  # they cannot be taken back
                    routes = await copy_routes(chassis.vswitchd_spec, routes)
                due_s = time.monotonic() + RESOLVED_S if were_resolved and routes == before else 0.0
        await asyncio.sleep(EVERY_S)


async def correct_tunnel_neighbors(chassis: Chassis, is_silent: Callable[[str], bool]) -> None:
    """Verify the next hops of the hosts whose tunnels are silent, until cancelled; not with the kernel datapath.

    Sending refreshes an entry, so ovs-vswitchd keeps a wrong MAC address for as long as BFD or a workload keeps trying.
    """
    while chassis.datapath is Datapath.NETDEV:
        await asyncio.sleep(VERIFY_EVERY_S)
        if silent := [remote for remote, name in _remotes(chassis).items() if is_silent(chassis.host_of(name))]:
            with suppress(OvsdbError, OSError):
                await _verify(chassis.vswitchd_spec, silent)


def _remotes(chassis: Chassis) -> Mapping[str, str]:
    """Return the remote IPv4 addresses of the tunnels, each with its chassis."""
    return remote_addresses(chassis.replica) if chassis.replica is not None else {}


async def _resolve(vswitchd: daemon.DaemonSpec, next_hops: dict[str, str]) -> bool:
    """Resolve the next hops that are not cached, record them by remote address, and return whether none was missing."""
    cached = await _cached_macs(vswitchd) if next_hops else {}
    missing = [remote for remote, hop in next_hops.items() if hop not in cached]
    found = await _look_up(vswitchd, missing)
    next_hops.update({remote: hop.address for remote, hop in found.items()})
    await _learn(vswitchd, {hop for hop in found.values() if hop.address not in cached})
    return not missing


async def _verify(vswitchd: daemon.DaemonSpec, remotes: Sequence[str]) -> None:
    """Ask the cached MAC address first, as the kernel does. Several interfaces of a host may answer a broadcast."""
    cached = await _cached_macs(vswitchd)
    hops = {hop: cached[hop.address] for hop in (await _look_up(vswitchd, remotes)).values() if hop.address in cached}
    await _learn(vswitchd, hops.keys() - await _ask(hops, VERIFY_REPLY_S))


async def _cached_macs(vswitchd: daemon.DaemonSpec) -> dict[str, bytes]:
    entries = _NEIGHBOR.findall(await daemon.appctl(vswitchd, "tnl/neigh/show"))
    return {address: bytes.fromhex(mac.replace(":", "")) for address, mac in entries}


async def _look_up(vswitchd: daemon.DaemonSpec, remotes: Sequence[str]) -> dict[str, _NextHop]:
    """Return the next hops of some remote addresses, chosen at random so that hosts that are down starve no others."""
    found = {}
    for remote in random.sample(remotes, min(len(remotes), MAX_REQUESTS)):
        with suppress(UnixctlError, KeyError):  # no route
            words = (await daemon.appctl(vswitchd, "ovs/route/lookup", remote)).split()
            route = dict(zip(words[::2], words[1::2], strict=False))
            address = remote if route["gateway"] == "::" else route["gateway"]
            found[remote] = _NextHop(address=address, bridge=route["dev"], source=route["src"])
    return found


async def _learn(vswitchd: daemon.DaemonSpec, hops: Iterable[_NextHop]) -> None:
    # ovs-vswitchd snoops replies too, but not those that match a cached datapath flow.
    for hop, mac in (await _ask(dict.fromkeys(hops, BROADCAST), REPLY_S)).items():
        await daemon.appctl(vswitchd, "tnl/neigh/set", hop.bridge, hop.address, mac.hex(":"))


async def _ask(destinations: Mapping[_NextHop, bytes], wait_s: float) -> dict[_NextHop, bytes]:
    """Send an ARP request for each next hop to a MAC address, and return the MAC addresses of those that reply."""
    found: dict[_NextHop, bytes] = {}
    for bridge in {hop.bridge for hop in destinations}:
        hops = {hop.address: hop for hop in destinations if hop.bridge == bridge}
        with closing(ArpSocket(bridge)) as link:
            for hop in hops.values():  # not a probe from 0.0.0.0: a booting host would see an address conflict
                link.send(Target(hop.address), destinations[hop], sender=hop.source)
            await asyncio.sleep(wait_s)
            found |= {hops[who.address]: mac for who, mac in link.answers() if who.address in hops}
    return found
