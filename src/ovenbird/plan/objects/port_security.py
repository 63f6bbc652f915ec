"""The prefixes that port security must allow for a workload that is the next hop of a static route. Pure.

Such a workload forwards traffic for the route's destination. OVN's port security drops packets from and to these
addresses unless they are listed (ovn-nb(5), `port_security`).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from ipaddress import IPv4Network, IPv6Network

from ovenbird.model.addresses import parse_address, parse_subnet
from ovenbird.model.ipv6 import address6_to_int, is_within
from ovenbird.model.objects.kinds import Key, Network, Port, Route, Router
from ovenbird.plan.objects.inventory import InventoryView

_LINK_LOCAL = IPv6Network("fe80::/10")


def routed_prefixes(network: Network, own: Iterable[str], inventory: InventoryView) -> list[str]:
    """Return the prefixes that a network's router routes to the port with the addresses `own`."""
    router = inventory.spec(Router, network.router)
    if router is None or not router.routes:
        return []
    hops = frozenset(own)
    found = dict.fromkeys(route.to for route in router.routes if route.via in hops)
    return [prefix for to in found for prefix in _without_local_subnet(to, network)]


def _without_local_subnet(to: str, network: Network) -> list[str]:
    """Return a prefix minus the next hop's own subnet, which a router never sends to that next hop.

    Otherwise the next hop of a default route could impersonate its neighbors or their router.
    """
    if ":" in to:
        whole6 = IPv6Network(to)
        excluded = [_LINK_LOCAL, *([IPv6Network(network.cidr6)] if network.cidr6 else [])]
        parts6 = [whole6]
        for each in excluded:
            parts6 = [part for one in parts6 for part in (one.address_exclude(each) if each.subnet_of(one) else (one,))]
        return [str(part) for part in sorted(parts6)]
    whole, own = IPv4Network(to), IPv4Network(network.cidr)
    return [str(part) for part in sorted(whole.address_exclude(own))] if own.subnet_of(whole) else [to]


def next_hop_ports(routes: Iterable[Route], networks: Iterable[Key], view: InventoryView) -> Iterator[Key]:
    """Yield the ports in these networks that are next hops of these routes."""
    found = [(key, spec) for key in networks if (spec := view.spec(Network, key.name)) is not None]
    for route in routes:
        for key, network in found:
            if not route.is_ipv6:
                number = parse_address(route.via)
                owners = view.address_owners(key, number) if number in parse_subnet(network.cidr) else ()
            elif network.cidr6 and is_within(route.via, network.cidr6):
                owners = view.mac_owners(_mac_from_eui64(route.via))
            else:
                continue
            for owner in owners:
                if port := view.spec(Port, owner.name) if owner.kind == "Port" else None:
                    yield from (owner, *(Key("Port", holder) for holder in port.holders))


def _mac_from_eui64(address: str) -> str:
    """Return the MAC address from which an EUI-64 IPv6 address is derived (RFC 4291 appendix A)."""
    octets = (address6_to_int(address) & 0xFFFFFFFFFFFFFFFF).to_bytes(8)
    return (bytes((octets[0] ^ 0x02,)) + octets[1:3] + octets[5:]).hex(":")
