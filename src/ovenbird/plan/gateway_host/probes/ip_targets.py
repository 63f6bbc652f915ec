"""Derives from the external networks what a gateway probes with IP packets, and from which addresses. Pure."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from ipaddress import ip_address, ip_network
from typing import Any

from ovenbird.plan.gateway_host.announcing.schedule import Announcement, Owner
from ovenbird.plan.gateways.requirements import hop_name


@dataclass(frozen=True, slots=True, kw_only=True)
class IpTargets:
    """The addresses that stand for the outside of one external network, in one address family."""

    physnet: str
    vlan: int
    cidr: str
    addresses: tuple[str, ...]
    """The path works if any of them replies."""
    are_neighbors: bool = False
    """Whether they are this gateway's BGP neighbors, which the host can ping from an address of its own."""


def ip_targets(
    networks: Mapping[str, Mapping[str, Any]], bgp_neighbors: Mapping[str, Sequence[str]]
) -> dict[str, IpTargets]:
    """Return the paths to probe, by the measurement name of their next hop.

    `networks` has the raw stored specs of the ExternalNetworks, and `bgp_neighbors` the routed physical networks.
    """
    paths = {}
    for network, spec in networks.items():
        physnet = str(spec.get("physnet"))
        for gateway, cidr in ((spec.get("gateway"), spec.get("cidr")), (spec.get("gateway6"), spec.get("cidr6"))):
            if not (gateway and cidr):
                continue
            listed = spec.get("monitors")
            # The `gateway` of a routed network is this host itself, so its reply would prove nothing.
            default = bgp_neighbors.get(physnet, [gateway])
            monitors = _of_family(listed or (), gateway)
            addresses, are_neighbors = (
                monitors or _of_family(default, gateway),
                physnet in bgp_neighbors and not monitors,
            )
            is_turned_off = listed is not None and not listed
            if is_turned_off or not addresses:
                continue
            name = hop_name(network, [gateway], gateway)
            vlan = int(spec.get("vlan") or 0)
            paths[name] = IpTargets(
                physnet=physnet, vlan=vlan, cidr=cidr, addresses=addresses, are_neighbors=are_neighbors
            )
    return paths


def _of_family(addresses: Sequence[str], example: str) -> tuple[str, ...]:
    return tuple(address for address in addresses if (":" in address) == (":" in example))


def sources_of(known: Mapping[Announcement, Owner], paths: Mapping[str, IpTargets]) -> dict[str, list[Announcement]]:
    """Return the routers' own addresses in each path's network.

    Floating IPs are omitted, because OVN would deliver the replies to their workloads.
    """
    by_vlan: dict[tuple[str, int], list[Announcement]] = {}
    for source, owner in known.items():
        own_addresses = (network.partition("/")[0] for network in owner.networks)
        if not owner.is_distributed and source.address in own_addresses:
            by_vlan.setdefault((source.physnet, source.vlan), []).append(source)
    sources = {}
    for name, path in paths.items():
        subnet = ip_network(path.cidr, strict=False)
        candidates = by_vlan.get((path.physnet, path.vlan), ())
        sources[name] = [source for source in candidates if ip_address(source.address) in subnet]
    return sources
