"""Determines which objects must be recompiled after a change: exactly those whose rows may differ.

This module mirrors the inputs of `compile`. If you make the rows of one kind depend on another kind, add the dependency
here. `tests/core/northbound/test_dirty.py` compares the result with a full compilation to find omissions.
"""

from collections.abc import Iterable, Iterator

from ovenbird.model.objects.kinds import (
    Cluster,
    Declared,
    ExternalNetwork,
    FloatingIP,
    Key,
    LoadBalancer,
    Network,
    Port,
    Route,
    Router,
    SecurityGroup,
)
from ovenbird.plan.northbound.migration import is_migrating
from ovenbird.plan.northbound.virtual_ips import holder_keys
from ovenbird.plan.objects.dns_names import named_networks
from ovenbird.plan.objects.gateway_ports import gateway_port_count, has_edge_routers, is_pinned, router_of
from ovenbird.plan.objects.index_terms import target_ports
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.load_balancers import is_internal
from ovenbird.plan.objects.mtu import is_bridged
from ovenbird.plan.objects.peers import prefixes_of, spread_of
from ovenbird.plan.objects.port_settings import next_hop_ports
from ovenbird.plan.objects.reachability import outgoing_router, router_between
from ovenbird.plan.objects.rows import Placement
from ovenbird.plan.objects.virtual_ips import balancers_in_group, balancers_of, virtual_ips_of


def dirty(changed: Iterable[Key], old: InventoryView, new: InventoryView) -> frozenset[Key]:
    """Return the objects whose rows may differ because the objects in `changed` differ between two inventories.

    The result includes deleted objects. The cost is proportional to the change: a port affects its floating IPs and
    load balancers, a network's DHCP settings affect its ports, and a router's external address affects its networks.
    """
    found: set[Key] = set()
    groups: set[str] = set()
    for key in changed:
        before, after = old.get(key), new.get(key)
        if before == after:
            continue
        found.add(key)
        groups.update(_groups_near(key, before, after, new))
        if before and after and _underlay_mtu(before) != _underlay_mtu(after):
            found.update(Key(kind, name) for kind in ("Network", "Router") for name in new.of_kind(kind))
        renamed = filter(None, (before, after)) if _name_inputs(before) != _name_inputs(after) else ()
        found.update(*(_name_owner(each, view) for each in renamed for view in (old, new)))
        for view, state in ((old, before), (new, after)):
            if state:
                dependents = set(_dependents(key, before, after, view))
                found.update(dependents, _announcing_routers(dependents | {key}, view))
    return frozenset(found.union(*(_peer_dependents(group, old, new) for group in groups)))


def _name_inputs(declared: Declared | None) -> object:
    """Return what an object's records in internal DNS depend on."""
    if declared is not None and isinstance(declared.spec, Port):
        return declared.spec.network, declared.spec.holders, declared.spec.mac, declared.assigned
    return declared


def _name_owner(declared: Declared, view: InventoryView) -> list[Key]:
    """Return the network that has the DNS row with an object's names, if the networks of its router share them."""
    spec = declared.spec
    network = view.spec(Network, spec.network) if isinstance(spec, Port | LoadBalancer) else _network(declared)
    if network is None or not (network.domain and network.router):
        return []
    return [each.key for each in named_networks(view, network.router)[:1]]


def _groups_near(key: Key, before: Declared | None, after: Declared | None, view: InventoryView) -> Iterable[str]:
    """Return the security groups whose members a change may move to other scopes, or make ambiguous."""
    if key.kind in ("Network", "ExternalNetwork", "Router"):
        return view.of_kind("SecurityGroup")
    specs = [each.spec for each in (before, after) if each]
    if key.kind == "SecurityGroup":
        peers = (peer for spec in specs if isinstance(spec, SecurityGroup) for peer in spec.referenced_groups)
        return (key.name, *peers)
    return [group for spec in specs if isinstance(spec, Port) for group in spec.security_groups or ()]


def _peer_dependents(group: str, old: InventoryView, new: InventoryView) -> Iterator[Key]:
    """Yield the groups and ports whose rows depend on where the members of a group are, if that has changed."""
    before, after = spread_of(group, old), spread_of(group, new)
    if before != after:
        yield from (Key("SecurityGroup", group), *new.groups_with_peer(group))
        were, are = (each.networks if each.is_split else {} for each in (before, after))
        for network in {name for name, _ in were.items() ^ are.items()}:
            yield from (user for user in new.users(Key("Network", network)) if user.kind == "Port")
        return
    apart = [key for key in new.groups_with_peer(group) if len(spread_of(key.name, new).scopes | after.scopes) > 1]
    if apart and any(prefixes_of(group, old, ipv6=six) != prefixes_of(group, new, ipv6=six) for six in (False, True)):
        yield from apart


def _announcing_routers(keys: Iterable[Key], view: InventoryView) -> Iterator[Key]:
    """Yield the routers whose rows list the IPv6 addresses of these floating IPs and load balancers."""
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
    """Yield the objects in one of the two inventories whose rows depend on the changed fields of an object."""
    match (after or before, before, after):
        case (Declared(spec=ExternalNetwork()), _, _):
            yield from _external_dependents(key, view)
        case (Declared(spec=Router()), _, _):
            yield from _router_dependents(key, before, after, view)
        case (Declared(spec=Port()), _, _):
            yield from _port_dependents(key, before, after, view)
        case (Declared(spec=SecurityGroup()), _, _) if _inward(before) != _inward(after):
            yield from balancers_in_group(key, view)  # their hairpin ACLs
        case (Declared(spec=FloatingIP()), _, _):
            # A floating IP replaces the outgoing address of its port.
            floating = view.spec(FloatingIP, key.name)
            if floating and outgoing_router(floating.port, view):
                yield Key("Port", floating.port)
        case (Declared(spec=Network()), _, _):
            yield from _network_dependents(key, before, after, view)
            yield from _internal_balancers(before, after, view)
        case (Declared(spec=LoadBalancer()), _, _):
            # Its network answers ARP for its address.
            balancer = view.spec(LoadBalancer, key.name)
            if balancer and is_internal(balancer, view):
                yield Key("Network", balancer.network)


def _internal_balancers(before: Declared | None, after: Declared | None, view: InventoryView) -> Iterator[Key]:
    """Yield the internal load balancers of the routers that a network joins or leaves. They list all switches."""
    old, new = (network.router if network else None for network in map(_network, (before, after)))
    for router in filter(None, (old, new) if old != new else ()):
        for balancer in view.load_balancers_of(router):
            if isinstance(balancer.spec, LoadBalancer) and is_internal(balancer.spec, view):
                yield balancer.key


def _router_dependents(key: Key, before: Declared | None, after: Declared | None, view: InventoryView) -> Iterator[Key]:
    # The port security of a next hop includes the prefixes that are routed to it.
    networks = [user for user in view.users(key) if user.kind == "Network"]
    yield from next_hop_ports(_routes(before) ^ _routes(after), networks, view)
    yield from (Key("Port", name) for name, *_ in _outgoing(before) ^ _outgoing(after))
    if _router_inputs(before) != _router_inputs(after):
        yield from networks
        is_relocated = _router_inputs(before)[:3] != _router_inputs(after)[:3]
        if is_relocated:
            yield from (fip.key for fip in view.floating_ips_of(key.name))
        if is_relocated or ((spec := view.spec(Router, key.name)) and has_edge_routers(spec)):
            yield from (balancer.key for balancer in view.load_balancers_of(key.name))


def _port_dependents(key: Key, before: Declared | None, after: Declared | None, view: InventoryView) -> Iterator[Key]:
    # The port security of a virtual IP's holders includes its address.
    yield from (*view.users(key), *holder_keys(before), *holder_keys(after), *balancers_of(key, view))
    for port in (each.spec for each in (before, after) if each is not None and isinstance(each.spec, Port)):
        network = view.spec(Network, port.network)
        router = view.spec(Router, network.router) if network and network.router else None
        is_shared = port.holders or any(virtual_ips_of(key, view))
        if network and network.router and router and router.routes and has_edge_routers(router) and is_shared:
            yield Key("Router", network.router)  # it matches the ICMP errors of a next hop's holders
    if is_migrating(before) != is_migrating(after):  # the floating IPs of the virtual IPs that it may hold
        yield from (each for user in virtual_ips_of(key, view) for each in view.users(user))


def _external_dependents(key: Key, view: InventoryView) -> Iterator[Key]:
    # Gateway ports depend on the prefix, default route and MTU. Floating IPs depend on which of several gateway ports
    # has the default route.
    for user in view.users(key):
        router = view.spec(Router, user.name) if user.kind == "Router" else None
        if router is not None:
            yield user
            if has_edge_routers(router) or any(gateway_port.snat6 for gateway_port in router.externals):
                behind = view.networks_of(user.name)
                yield from (each.key for each in behind if isinstance(each.spec, Network) and each.spec.cidr6)
            yield from (fip.key for fip in view.floating_ips_of(user.name)) if router.further else ()


def _network_dependents(
    key: Key, before: Declared | None, after: Declared | None, view: InventoryView
) -> Iterator[Key]:
    old, new = _network(before), _network(after)
    same_place = old is not None and new is not None
    if old is None or new is None or (old.router, old.cidr) != (new.router, new.cidr):
        routers = {each.router for each in (old, new) if each is not None}
        routes = {route for name in routers if (router := view.spec(Router, name)) for route in router.routes}
        yield from next_hop_ports(routes, (key,), view)
        if routes:  # a routed prefix uses the outgoing address of its next hop's network, and its holders' addresses
            yield from (Key("Router", name) for name in routers if name)
        chosen = {name for router in routers if router for name, *_ in _outgoing(view.get(Key("Router", router)))}
        yield from (port for name in sorted(chosen) if (port := Key("Port", name)) in view.users(key))
    ports_differ = not same_place or (old and new and _port_inputs(old) != _port_inputs(new))
    fips_differ = not same_place or (old and new and (old.router, old.cidr6) != (new.router, new.cidr6))
    if not ports_differ and not fips_differ:
        return
    for user in view.users(key):
        if ports_differ or user.kind == "LoadBalancer":
            yield user
        if fips_differ:
            yield from view.users(user)
        elif old and new and old.security_groups != new.security_groups:
            yield from balancers_of(user, view)


def _underlay_mtu(declared: Declared) -> int:
    return declared.spec.underlay_mtu if isinstance(declared.spec, Cluster) else 0


def _inward(declared: Declared | None) -> object:
    return declared.spec.inward if declared and isinstance(declared.spec, SecurityGroup) else None


def _router_inputs(declared: Declared | None) -> tuple[object, ...]:
    """Return the router settings that its networks, floating IPs and load balancers depend on.

    Floating IPs depend only on the first three: existence, external networks and edge routers. So do load balancers,
    unless the router has edge routers. The others are SNAT, addresses and the redirect type.
    """
    if declared is None or not isinstance(declared.spec, Router):
        return (False,)
    externals = declared.spec.externals
    if not externals:
        return (True,)
    edge_routers = (gateway_port_count(declared.spec), is_pinned(declared)) if has_edge_routers(declared.spec) else 0
    networks, snat = (
        tuple(gateway_port.network for gateway_port in externals),
        tuple(gateway_port.snat for gateway_port in externals),
    )
    # The IPv6 address is derived from the MAC address.
    snat6 = tuple(
        (gateway_port.address6, declared.assigned.mac) if gateway_port.snat6 else None for gateway_port in externals
    )
    assigned = declared.assigned.address, declared.assigned.others
    outgoing = tuple(gateway_port.outgoing for gateway_port in externals)
    return (True, networks, edge_routers, snat, snat6, assigned, outgoing, is_bridged(declared.spec))


def _outgoing(declared: Declared | None) -> set[tuple[str, str, str]]:
    """Return each port that has an outgoing address, with the external network and that address."""
    gateway_routers = declared.spec.externals if declared is not None and isinstance(declared.spec, Router) else ()
    return {
        (name, gateway_port.network, gateway_port.outgoing_address("Port", name))
        for gateway_port in gateway_routers
        for each in gateway_port.outgoing
        for name in each.ports
    }


def _routes(declared: Declared | None) -> frozenset[Route]:
    return (
        frozenset(declared.spec.routes) if declared is not None and isinstance(declared.spec, Router) else frozenset()
    )


def _port_inputs(network: Network) -> tuple[object, ...]:
    """Return the network settings that its ports depend on."""
    return network.dhcp, network.cidr6, network.dhcp6, bool(network.dns6), network.security_groups, network.domain


def _network(declared: Declared | None) -> Network | None:
    return declared.spec if declared and isinstance(declared.spec, Network) else None
