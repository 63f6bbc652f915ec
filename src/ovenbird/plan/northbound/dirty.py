"""Which objects must be compiled again after a change: those whose rows may differ, and no others.

It mirrors what `compile` reads. Whoever makes a row of one kind depend on another kind must say so here;
`tests/core/northbound/test_dirty.py` compares with compiling everything and finds what was forgotten.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from ovenbird.model.objects import (
    Declared,
    ExternalNetwork,
    FloatingIP,
    Key,
    LoadBalancer,
    Network,
    Port,
    Route,
    Router,
)
from ovenbird.plan.declared.gateway_ports import gateway_port_count, is_pinned, router_of
from ovenbird.plan.declared.index_terms import target_ports
from ovenbird.plan.declared.inventory import InventoryView
from ovenbird.plan.declared.mtu import is_bridged
from ovenbird.plan.declared.port_security import next_hop_ports
from ovenbird.plan.declared.reachability import router_between
from ovenbird.plan.declared.rows import Placement
from ovenbird.plan.northbound.virtual import holder_keys


def dirty(changed: Iterable[Key], old: InventoryView, new: InventoryView) -> frozenset[Key]:
    """Return the objects whose rows may change when `changed` went from one inventory to the other.

    Objects that were declared in either are returned, removed ones included. The work is that of the change: a port
    costs its floating IPs and load balancers, a network's DHCP its ports, a router's external address its networks.
    """
    found: set[Key] = set()
    for key in changed:
        before, after = old.get(key), new.get(key)
        if before == after:
            continue
        found.add(key)
        for view, state in ((old, before), (new, after)):
            if state:
                followers = set(_dependents(key, before, after, view))
                found.update(followers, _announcing_routers(followers | {key}, view))
    return frozenset(found)


def _announcing_routers(keys: Iterable[Key], view: InventoryView) -> Iterator[Key]:
    """Yield the routers that name others' IPv6 addresses, of floating IPs and load balancers, in rows of their own."""
    for key in keys:
        declared = view.get(key)
        match declared.spec if declared else None:
            case FloatingIP(address6=str()) as spec:
                ports: tuple[str, ...] = (spec.port,)
            case LoadBalancer(address6=str()) as spec:
                ports = target_ports(spec)
            case _:
                continue
        routers = filter(None, (router_between(spec.network, port, view) for port in ports))
        yield from (Key("Router", router) for router in routers)


def dirty_by_placement(old: Placement, new: Placement) -> frozenset[Key]:
    """Return the routers whose gateways differ."""
    return frozenset(
        Key("Router", router_of(router))
        for router in old.routers.keys() | new.routers.keys()
        if _placed(old, router) != _placed(new, router)
    )


def _placed(placement: Placement, router: str) -> tuple[object, ...]:
    return (
        placement.routers.get(router),
        placement.preferred_gateway(router),
        placement.requests.get(router, 0),
        router in placement.vacant,
    )


def _dependents(key: Key, before: Declared | None, after: Declared | None, view: InventoryView) -> Iterator[Key]:
    """Yield, from one of both inventories, the users of a changed object whose rows depend on what changed."""
    match (after or before, before, after):
        case (Declared(spec=ExternalNetwork()), _, _):
            # Address prefix, default route and MTU of the routers' legs. Floating IPs read which of several legs has
            # the default route.
            for user in view.users(key):
                router = view.spec(Router, user.name) if user.kind == "Router" else None
                if router is not None:
                    yield user
                    if is_pinned(router) or any(leg.snat6 for leg in router.externals):
                        behind = view.networks_of(user.name)
                        yield from (each.key for each in behind if isinstance(each.spec, Network) and each.spec.cidr6)
                    yield from (fip.key for fip in view.floating_ips_of(user.name)) if router.further else ()
        case (Declared(spec=Router()), _, _):
            # Port security lets through what is routed there.
            networks = [user for user in view.users(key) if user.kind == "Network"]
            yield from next_hop_ports(_routes(before) ^ _routes(after), networks, view)
            yield from (Key("Port", name) for name, _ in _outgoing(before).items() ^ _outgoing(after).items())
            if _router_inputs(before) != _router_inputs(after):
                yield from networks
                if _router_inputs(before)[:3] != _router_inputs(after)[:3]:
                    yield from (fip.key for fip in view.floating_ips_of(key.name))
                    yield from (balancer.key for balancer in view.load_balancers_of(key.name))
        case (Declared(spec=Port()), _, _):
            # Port security lets those that hold its address have it.
            yield from (*view.users(key), *holder_keys(before), *holder_keys(after))
        case (Declared(spec=Network()), _, _):
            yield from _network_dependents(key, before, after, view)


def _network_dependents(
    key: Key, before: Declared | None, after: Declared | None, view: InventoryView
) -> Iterator[Key]:
    old, new = _network(before), _network(after)
    same_place = old is not None and new is not None
    if old is None or new is None or (old.router, old.cidr) != (new.router, new.cidr):
        routers = {each.router for each in (old, new) if each is not None}
        routes = {route for name in routers if (router := view.spec(Router, name)) for route in router.routes}
        yield from next_hop_ports(routes, (key,), view)
        chosen = {name for router in routers if router for name in _outgoing(view.get(Key("Router", router)))}
        yield from (port for name in sorted(chosen) if (port := Key("Port", name)) in view.users(key))
    ports_differ = not same_place or (old and new and _port_inputs(old) != _port_inputs(new))
    fips_differ = not same_place or (old and new and (old.router, old.cidr6) != (new.router, new.cidr6))
    if not ports_differ and not fips_differ:
        return
    for user in view.users(key):
        if ports_differ:
            yield user
        if fips_differ:
            yield from view.users(user)


def _router_inputs(declared: Declared | None) -> tuple[object, ...]:
    """Return what networks and what leads inward read of a router.

    Its existence, external network and legs come first: what leads inward reads no more. Then SNAT, addresses, and
    whether tunnels lead to its gateway.
    """
    if declared is None or not isinstance(declared.spec, Router):
        return (False,)
    externals = declared.spec.externals
    if not externals:
        return (True,)
    legs = gateway_port_count(declared.spec) if is_pinned(declared.spec) else 0
    networks, snat = tuple(leg.network for leg in externals), tuple(leg.snat for leg in externals)
    # The MAC brings the IPv6 address about.
    snat6 = tuple((leg.address6, declared.assigned.mac) if leg.snat6 else None for leg in externals)
    assigned = declared.assigned.address, declared.assigned.others
    outgoing = tuple(leg.outgoing for leg in externals)
    return (True, networks, legs, snat, snat6, assigned, outgoing, is_bridged(declared.spec))


def _outgoing(declared: Declared | None) -> dict[str, tuple[str, str]]:
    """Return the ports for which an address outside was chosen, each with its network and that address."""
    legs = declared.spec.externals if declared is not None and isinstance(declared.spec, Router) else ()
    return {name: (leg.network, each.address) for leg in legs for each in leg.outgoing for name in each.ports}


def _routes(declared: Declared | None) -> frozenset[Route]:
    return (
        frozenset(declared.spec.routes) if declared is not None and isinstance(declared.spec, Router) else frozenset()
    )


def _port_inputs(network: Network) -> tuple[object, ...]:
    """Return what ports read of their network."""
    return network.dhcp, network.cidr6, network.dhcp6, bool(network.dns6), network.security_groups, network.domain


def _network(declared: Declared | None) -> Network | None:
    return declared.spec if declared and isinstance(declared.spec, Network) else None
