"""Computes the kernel routes, rules and filter of a gateway on routed physical networks. Pure.

The provider bridge of such a network has no uplink. Its traffic enters the host's IP stack at the bridge's internal
port, which has the network's gateway address. A dedicated table holds the routes to the served addresses and the
default route from upstream. Traffic from OVN uses only this table, and the host's own traffic never uses its default
route.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from ovenbird.model.addresses import parse_address, parse_subnet
from ovenbird.model.cluster import provider_bridge
from ovenbird.model.objects.kinds import Declared, ExternalNetwork, Network, Router
from ovenbird.plan.gateway_host.announcing.schedule import Announcement
from ovenbird.plan.objects.gateway_ports import gateway_ports_of

TABLE = 111
"""Number of the kernel's routing table."""
PROTOCOL = 111
"""The `proto` of the advertised routes, from the range for administrators (rtnetlink(7), RTPROT_STATIC and above)."""
RULES_FROM = 1110
"""The preference of our first rule: after the table `local` and before the table `main`."""


@dataclass(frozen=True, slots=True, kw_only=True, order=True)
class RoutedNetwork:
    """An ExternalNetwork on a routed physical network."""

    name: str
    physnet: str
    cidr: str
    gateway: str
    """The routers' next hop, which is an address of this host."""
    behind: tuple[tuple[str, str], ...] = ()
    """(router address, prefix) for each network behind a router without SNAT."""


@dataclass(frozen=True, slots=True, order=True)
class AdvertisedRoute:
    """One route in the dedicated table."""

    prefix: str
    """"172.16.0.10" or "10.1.0.0/24", as ip-route(8) prints it."""
    bridge: str
    via: str = ""
    """The router that leads to the prefix; "" for an address that is resolved directly by ARP."""


@dataclass(frozen=True, slots=True)
class RouteChanges:
    """Changes of the dedicated table. An added route replaces another one with the same prefix."""

    added: tuple[AdvertisedRoute, ...] = ()
    deleted: tuple[AdvertisedRoute, ...] = ()


def advertised_routes(
    served: Collection[Announcement], networks: Iterable[RoutedNetwork]
) -> frozenset[AdvertisedRoute]:
    """Return the routes to the addresses and networks that a gateway serves."""
    by_physnet: dict[str, set[str]] = {}
    for one in served:
        if "." in one.address and not one.vlan:
            by_physnet.setdefault(one.physnet, set()).add(one.address)
    found: dict[str, AdvertisedRoute] = {}
    for network in networks:
        subnet, bridge = parse_subnet(network.cidr), provider_bridge(network.physnet)
        ours = {each for each in by_physnet.get(network.physnet, ()) if parse_address(each) in subnet}
        found |= {address: AdvertisedRoute(address, bridge) for address in ours}
        # If several gateway ports of one router are active here, use one of them for its networks.
        for router, prefix in network.behind:
            if router in ours:
                found.setdefault(prefix, AdvertisedRoute(prefix, bridge, router))
    return frozenset(found.values())


def rules(physnets: Iterable[str], networks: Iterable[RoutedNetwork]) -> tuple[str, ...]:
    """Return the ip-rule(8) rules in order, without their preferences.

    Traffic from OVN is routed only by the dedicated table, and is rejected if that has no route. Traffic for an address
    that has just left this gateway is sent back upstream. Neither ever uses the host's own default route.
    """
    bridges = [provider_bridge(physnet) for physnet in sorted(physnets)]
    if not bridges:
        return ()
    return (
        *(f"iif {bridge} lookup {TABLE}" for bridge in bridges),
        # Open vSwitch 3.7 imports a rule without its suppression, unless it has a destination.
        *(f"to {half} lookup {TABLE} suppress_prefixlength 0" for half in ("0.0.0.0/1", "128.0.0.0/1")),
        *(f"iif {bridge} unreachable" for bridge in bridges),
        *(f"to {subnet} lookup {TABLE}" for subnet in sorted({str(parse_subnet(each.cidr)) for each in networks})),
    )


def filter_chains(physnets: Iterable[str], hosts: Iterable[str]) -> str:
    """Return the nft(8) chains that keep workloads away from the services of the cluster's hosts.

    Workload traffic is routed by this host, which can reach services that upstream routers would block, especially the
    databases. Replies to connections from those hosts are allowed. They are matched statelessly, because conntrack
    would slow down every workload packet: a reply is a TCP segment other than an initial SYN, or a datagram to an
    ephemeral port.
    """
    bridges = ", ".join(f'"{provider_bridge(physnet)}"' for physnet in sorted(physnets))
    addresses = ", ".join(sorted(address for address in set(hosts) if ":" not in address))
    return f"""\
    chain input {{
        type filter hook input priority filter; policy accept;
        iifname {{ {bridges} }} ip protocol != icmp drop
    }}
    chain forward {{
        type filter hook forward priority filter; policy accept;
        iifname {{ {bridges} }} ip daddr {{ {addresses} }} jump answers
    }}
    chain answers {{
        ip protocol icmp accept
        ip frag-off & 0x1fff != 0 accept
        tcp flags & (syn | ack) != syn accept
        udp dport 32768-60999 accept
        drop
    }}
"""


def changes(wanted: Collection[AdvertisedRoute], there: Collection[AdvertisedRoute]) -> RouteChanges:
    """Return the changes that reconcile the routes."""
    new, gone = set(wanted) - set(there), set(there) - set(wanted)
    kept = {each.prefix for each in wanted}
    return RouteChanges(tuple(sorted(new)), tuple(each for each in sorted(gone) if each.prefix not in kept))


def routed_networks(declared: Collection[Declared], physnets: Collection[str]) -> tuple[RoutedNetwork, ...]:
    """Return the external networks on these physical networks, given all declared networks and routers."""
    behind: dict[str, list[tuple[str, str]]] = {}
    prefixes: dict[str, list[str]] = {}
    for each in declared:
        if isinstance(each.spec, Network) and each.spec.router is not None:
            prefixes.setdefault(each.spec.router, []).append(each.spec.cidr)
    for each in declared:
        if isinstance(each.spec, Router):
            plain = {external.network for external in each.spec.externals if not external.snat}
            for port in gateway_ports_of(each):
                if port.network in plain and port.address:
                    behind.setdefault(port.network, []).extend(
                        (port.address, cidr) for cidr in prefixes.get(each.name, ())
                    )
    return tuple(
        RoutedNetwork(
            name=each.name,
            physnet=each.spec.physnet,
            cidr=each.spec.cidr,
            gateway=each.spec.gateway,
            behind=tuple(sorted(behind.get(each.name, ()))),
        )
        for each in sorted(declared, key=lambda each: each.name)
        if isinstance(each.spec, ExternalNetwork) and each.spec.physnet in physnets and each.spec.gateway is not None
    )
