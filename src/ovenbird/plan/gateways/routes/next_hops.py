"""Maps routers' next hops to their external networks, measurement names, and the gateway ports that require them.

Gateways probe the next hops in external networks. A next hop in one of the router's internal networks is a workload,
and its own host probes it.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from ovenbird.model.addresses import parse_address, parse_subnet
from ovenbird.model.ipv6 import is_within
from ovenbird.model.objects.kinds import ExternalNetwork, Route, Router
from ovenbird.plan.gateways.requirements import Requirements, hop_name

DEFAULT_ROUTES = ("0.0.0.0/0", "::/0")


@dataclass(frozen=True, slots=True, kw_only=True)
class Hop:
    """A next hop in an ExternalNetwork that gateways probe."""

    network: str
    cidr: str
    address: str
    vlan: int
    """0 if untagged."""
    is_upstream: bool
    """Whether it is the network's upstream router, as opposed to the next hop of a static route."""
    mtu: int = 1500


def hops_to_probe(networks: Mapping[str, Mapping[str, Any]], routers: Iterable[Mapping[str, Any]]) -> dict[str, Hop]:
    """Return the next hops to probe in these external networks, by measurement name.

    The specs are raw stored data, and those of another version may have fewer or more fields.
    """
    ports = [
        (_external_networks(router), [str(route.get("via", "")) for route in router.get("routes") or ()])
        for router in routers
    ]
    found = {}
    for name, spec in networks.items():
        upstream = [str(spec[field]) for field in ("gateway", "gateway6") if spec.get(field)]
        cidr, cidr6, vlan = str(spec.get("cidr", "")), spec.get("cidr6"), int(spec.get("vlan") or 0)
        routes = (via for there, hops in ports if name in there for via in hops if _is_in(via, cidr, cidr6))
        for address in (*upstream, *routes):
            is_upstream = address in upstream
            hop = Hop(
                network=name,
                cidr=cidr,
                address=address,
                vlan=vlan,
                is_upstream=is_upstream,
                mtu=int(spec.get("mtu") or 1500),
            )
            found[hop_name(name, upstream, address)] = hop
    return found


def shared_vias(routers: Iterable[Mapping[str, Any]]) -> frozenset[str]:
    """Return the next hops of ECMP routes, given the routers' raw stored specs."""
    found = set[str]()
    for router in routers:
        routes = [(str(each.get("to")), str(each.get("via"))) for each in router.get("routes") or ()]
        several = {to for to, count in Counter(to for to, _ in routes).items() if count > 1}
        found |= {via for to, via in routes if to in several}
    return frozenset(found)


def _external_networks(router: Mapping[str, Any]) -> frozenset[str]:
    """Return the external networks of a stored router."""
    ports = (router.get("external"), *(router.get("further") or ()))
    return frozenset(str(port.get("network")) for port in ports if isinstance(port, Mapping))


def _is_in(address: str, cidr: str, cidr6: str | None) -> bool:
    try:
        if ":" in address:
            return bool(cidr6) and is_within(address, str(cidr6))
        return parse_address(address) in parse_subnet(cidr)
    except ValueError:
        return False


def is_on(address: str, external: ExternalNetwork) -> bool:
    """Return whether an address is in an external network."""
    return _is_in(address, external.cidr, external.cidr6)


def watched_name(network: str, external: ExternalNetwork, address: str) -> str:
    """Return the measurement name of a next hop in this network."""
    return hop_name(network, (external.gateway, external.gateway6), address)


def watched_routes(spec: Router, network: str, external: ExternalNetwork) -> Mapping[Route, str]:
    """Return a router's routes through an external network, each with its next hop's measurement name."""
    return {route: watched_name(network, external, route.via) for route in spec.routes if is_on(route.via, external)}


def requirements_of(spec: Router, network: str, external: ExternalNetwork, inward: frozenset[str]) -> Requirements:
    """Return the health requirements of a router's gateway port in an external network.

    `inward` names the physical networks of the VLAN networks behind the router.
    """
    declared = {route.to for route in spec.routes}
    is_first = spec.external is not None and spec.external.network == network
    # A declared default route replaces the implicit one.
    implied = (
        gateway
        for gateway, anywhere in zip((external.gateway, external.gateway6), DEFAULT_ROUTES, strict=True)
        if gateway and not (is_first and anywhere in declared)
    )
    routes = watched_routes(spec, network, external)
    onward = {name for route, name in routes.items() if route.to in DEFAULT_ROUTES}
    return Requirements(
        physnets=inward | {external.physnet},
        next_hops=frozenset(onward | {watched_name(network, external, gateway) for gateway in implied}),
        routes=frozenset(set(routes.values()) - onward),
    )
