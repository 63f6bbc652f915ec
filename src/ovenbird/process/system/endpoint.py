"""Checks that an address can be this host's tunnel endpoint, before it is declared. Changes nothing."""

import asyncio
from collections.abc import Sequence

from ovenbird.model.errors import Problem
from ovenbird.model.problems import first_few
from ovenbird.model.reports.connectivity import Peer
from ovenbird.process.system.addresses import ping
from ovenbird.process.system.links import read_links


async def endpoint_problem(address: str, mtu: int, peers: Sequence[Peer]) -> Problem | None:
    """Return why tunnels from an address would not work. A peer that answers on neither network proves nothing."""
    links = {
        one["local"]: link
        for link in (await read_links()).values()
        for one in link.get("addr_info", ())
        if (one["family"], one["scope"]) == ("inet", "global")
    }
    if (link := links.get(address)) is None:
        return Problem(message=f"no interface has the address {address}", hint=f"the host has {', '.join(links)}")
    if link["mtu"] < mtu:
        message = f"{link['ifname']} has MTU {link['mtu']}, but the cluster's underlay MTU is {mtu}"
        return Problem(message=message, hint="raise it in the host's network configuration")
    return await asyncio.to_thread(_path_problem, address, mtu, peers)


def _path_problem(address: str, mtu: int, peers: Sequence[Peer]) -> Problem | None:
    passing = ping([peer.endpoint for peer in peers], source=address, size_bytes=mtu)
    failed = [peer for peer in peers if peer.endpoint not in passing]
    small, up = ping([peer.endpoint for peer in failed], source=address), ping([peer.address for peer in failed])
    if names := [
        f"{peer.name} ({peer.endpoint})" for peer in failed if peer.endpoint not in small and peer.address in up
    ]:
        return Problem(
            message=f"{address} and the tunnel endpoint of {first_few(names)} do not reach each other",
            hint="configure the tunnel network on all hosts first, allow ICMP in it, and do not set rp_filter to 1",
        )
    if names := [peer.name for peer in failed if peer.endpoint in small]:
        message = f"packets of {mtu} bytes from {address} do not reach {first_few(names)}, but smaller ones do"
        return Problem(message=message, hint="raise the MTU on the switches between the hosts")
    return None
