"""Rows of a router that uses edge routers: the edge routers, a transit switch, and routes in both directions.

    networks - distributed router "r1" - switch "r1_transit" - edge router "r1_1_gw" - external network
                                                             - edge router "r1_2_gw" - external network

An edge router has one distributed gateway port, so it fails over like any other router, and its standbys have the
conntrack zones that connection replication needs.

A pinned edge router is an OVN gateway router instead. It stays on its chassis (`options:chassis`) even if that fails;
only the controller moves it. It must not have a distributed gateway port, which ovn-northd would skip with only a log
message. Without an HA_Chassis_Group in use, however, no BFD runs and a failure would go unnoticed. Its group is
therefore used by a port of the router "r1_watch", which is on the transit switch and forwards no traffic. BFD then runs
between the gateways, and from all chassis with workloads behind the transit switch (ref_chassis, ovn-sb(5)).

Each edge router is one ECMP route. Their number stays constant when gateways fail or return, because OVN would
rehash the flows on each change and move unaffected connections (docs/adr/0008-gateway-routers.md).
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from ipaddress import ip_network
from typing import Any

from ovenbird.model.addresses import derived_mac, parse_address, parse_subnet
from ovenbird.model.ipv6 import PREFIX_LEN, is_link_local, is_within
from ovenbird.model.objects.kinds import Declared, ExternalNetwork, Network, Router
from ovenbird.plan.gateways.routes.ecmp import installed
from ovenbird.plan.northbound.qos import limits_inbound, mtu_options, qos_rows
from ovenbird.plan.northbound.reply_routes import internal_traffic_policy, next_hop_error_rows, spreading_policies
from ovenbird.plan.objects import names
from ovenbird.plan.objects.gateway_ports import (
    ALL_EDGES,
    ALL_EDGES6,
    DISTRIBUTED_ADDRESS,
    DISTRIBUTED_ADDRESS6,
    TRANSIT_PREFIX,
    WATCH_ADDRESS,
    GatewayPort,
    gateway_ports_of,
    is_pinned,
    transit_address,
    transit_address6,
    watch_address,
)
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.ipv6 import announced_addresses6, gateway_port_address6
from ovenbird.plan.objects.mtu import CompileContext, external_gateway_mtu
from ovenbird.plan.objects.rows import ANNOUNCED6, OWNER, NbRow, Parent, row_uuid

ANYWHERE, ANYWHERE6 = "0.0.0.0/0", "::/0"
_ALL_EDGES_MAC = "03:6f:76:62:69:65"
SHARED_SWITCH_OPTIONS = {"always_learn_from_arp_request": "false", "dynamic_neigh_routers": "true"}
"""Options for routers that share an external switch, possibly with a thousand routers that they never talk to.

By default, ovn-northd creates flows for every pair of routers, and each router learns from every ARP request that it
sees (ovn-nb(5)). That cost is quadratic and has no benefit. A changed MAC address of a known neighbor, as after a
failover of the upstream router, is still learned.
"""


def edge_rows(
    declared: Declared, spec: Router, external: ExternalNetwork, inventory: InventoryView, context: CompileContext
) -> Iterator[NbRow]:
    """Yield the router's rows other than its Logical_Router and the rows that its networks and floating IPs own.

    Edge routers are created even before they have a gateway, because rows of other objects need them as parents.
    """
    gateway_ports = tuple(gateway_ports_of(declared))
    yield from _transit_rows(declared, external)
    for gateway_port in gateway_ports:
        gateways = context.placement.routers.get(gateway_port.name, ()) if gateway_port.address else ()
        chassis = context.names.chassis(gateways[0][0]) if gateways else ""
        yield _edge_router_row(declared, gateway_port, _edge_options(gateway_port, chassis) if chassis else {})
        if chassis:
            yield from _gateway_port_rows(declared, spec, gateway_port, external, inventory, context)
    for family in _families(spec, external):
        yield from _route_rows(declared, family, gateway_ports, context.placement.unreachable_hops)
    if not is_pinned(declared):
        yield from _spreading_rows(declared, spec, external, inventory)


def _spreading_rows(
    declared: Declared, spec: Router, external: ExternalNetwork, inventory: InventoryView
) -> Iterator[NbRow]:
    """Yield the rows of an active-active router that fails over by BFD."""
    group = {"name": names.edge_port_group_name(declared.name)}
    yield _row(declared, "Port_Group", names.edge_port_group(declared.name), group)
    yield _transit_neighbors(declared, external)
    for is_ipv6, family in zip((False, True), _families(spec, external), strict=True):
        if family.outside and _has_snat(spec, is_ipv6=is_ipv6):
            yield from spreading_policies(declared, is_ipv6=is_ipv6)
            routes = (route for route in spec.routes if route.is_ipv6 == is_ipv6)
            yield from next_hop_error_rows(
                declared, (one for one in routes if one.via not in family.hops_outside), inventory
            )


def _transit_neighbors(declared: Declared, external: ExternalNetwork) -> NbRow:
    """Return a port whose only purpose is that ovn-northd resolves its addresses for the routers on the transit switch.

    `dynamic_neigh_routers` applies to that switch too, where inbound traffic must not depend on a MAC binding in SB.
    The switch delivers nothing to a port of the type "external". Unlike a Static_MAC_Binding, the port cannot outlast
    its router, which would stop ovn-northd 23.03.
    """
    neighbors = {
        derived_mac("transit", declared.name): (DISTRIBUTED_ADDRESS, DISTRIBUTED_ADDRESS6),
        _ALL_EDGES_MAC: (ALL_EDGES, ALL_EDGES6),
    }
    count, name = 2 if external.cidr6 else 1, f"{declared.name}__neighbors"
    addresses = frozenset(" ".join((mac, *both[:count])) for mac, both in neighbors.items())
    columns = {"name": name, "type": "external", "addresses": addresses, "options": {}}
    parent = Parent("Logical_Switch", _transit_switch(declared.name), "ports")
    return _row(declared, "Logical_Switch_Port", row_uuid("Logical_Switch_Port", name), columns, parent)


def _has_snat(spec: Router, *, is_ipv6: bool) -> bool:
    translates_networks = any(external.snat6 if is_ipv6 else external.snat for external in spec.externals)
    return translates_networks or any(route.snat for route in spec.routes if route.is_ipv6 == is_ipv6)


def watch_rows(declared: Declared, gateway_ports: Sequence[GatewayPort]) -> Iterator[NbRow]:
    """Yield the router that enables BFD for the gateways of these gateway ports, each of which must have a group."""
    router = row_uuid("Logical_Router", f"{declared.name}_watch")
    yield _row(declared, "Logical_Router", router, {"name": f"{declared.name}_watch", "options": {}})
    yield from _transit_port(
        declared, f"{declared.name}_watch", router, frozenset((f"{WATCH_ADDRESS}/{TRANSIT_PREFIX}",))
    )
    for gateway_port in gateway_ports:
        port = names.watch_port(gateway_port.name)
        columns = {
            "name": port,
            "mac": derived_mac("watch", gateway_port.name),
            "networks": frozenset((f"{watch_address(gateway_port.number)}/32",)),
            "ha_chassis_group": names.gateway_group(gateway_port.name),
            "options": {},
        }
        yield _row(declared, "Logical_Router_Port", row_uuid("Logical_Router_Port", port), columns, _ports(router))


def network_edge_rows(
    declared: Declared, spec: Network, router: Declared, router_spec: Router, inventory: InventoryView
) -> Iterator[NbRow]:
    """Yield the routes to a network, and its SNAT rows, on each edge router of its router."""
    outward = router_spec.external
    external = inventory.spec(ExternalNetwork, outward.network) if outward else None
    prefix6 = spec.cidr6 if external and external.cidr6 else None
    yield from internal_traffic_policy(declared, router, spec.cidr)
    if prefix6:
        yield from internal_traffic_policy(declared, router, prefix6)
    for gateway_port in gateway_ports_of(router):
        parent, identity = names.edge_router(gateway_port.name), f"{gateway_port.name} {declared.name}"
        yield _route(declared, parent, identity, spec.cidr, DISTRIBUTED_ADDRESS, None)
        if outward and outward.snat and gateway_port.address:
            yield snat_on(
                declared, parent, f"Network/{declared.name} {gateway_port.name}", spec.cidr, gateway_port.address
            )
        if prefix6 and external:
            yield _route(declared, parent, f"{identity} IPv6", prefix6, DISTRIBUTED_ADDRESS6, None)
            if outward and outward.snat6 and gateway_port.address:
                address6 = gateway_port_address6(gateway_port, router_spec, external)
                yield snat_on(declared, parent, f"Network/{declared.name} {gateway_port.name} IPv6", prefix6, address6)


def snat_on(declared: Declared, router: str, identity: str, inside: str, outside: str) -> NbRow:
    """Return a SNAT row of the Logical_Router with the UUID `router`."""
    columns = {
        "type": "snat",
        "external_ip": outside,
        "logical_ip": inside,
        "external_mac": None,
        "logical_port": None,
    }
    return _row(declared, "NAT", row_uuid("NAT", identity), columns, Parent("Logical_Router", router, "nat"))


def _transit_rows(declared: Declared, external: ExternalNetwork) -> Iterator[NbRow]:
    switch = _transit_switch(declared.name)
    yield _row(declared, "Logical_Switch", switch, {"name": f"{declared.name}_transit"})
    networks = _transit_networks(external, DISTRIBUTED_ADDRESS, DISTRIBUTED_ADDRESS6)
    yield from _transit_port(declared, declared.name, names.logical_router(declared.name), networks)


def _transit_networks(external: ExternalNetwork, address: str, address6: str) -> frozenset[str]:
    """Return the networks of a transit port, including IPv6 only if the external network has it."""
    found = {f"{address}/{TRANSIT_PREFIX}"}
    return frozenset(found | {f"{address6}/{PREFIX_LEN}"} if external.cidr6 else found)


def _edge_options(gateway_port: GatewayPort, chassis: str) -> dict[str, str]:
    return {**SHARED_SWITCH_OPTIONS, **({"chassis": chassis} if gateway_port.pinned else {})}


def _edge_router_row(declared: Declared, gateway_port: GatewayPort, options: dict[str, str]) -> NbRow:
    return NbRow(
        "Logical_Router",
        names.edge_router(gateway_port.name),
        {
            "name": names.edge_router_name(gateway_port.name),
            "options": options,
            "external_ids": {OWNER: str(declared.key)},
        },
        declared.key,
        # A load balancer has one address, which is on the first edge router. Its targets reply through that router.
        members={
            "load_balancer_group": frozenset(
                (names.load_balancer_group(declared.name),) if gateway_port.number == 1 else ()
            )
        },
    )


def _gateway_port_rows(
    declared: Declared,
    spec: Router,
    gateway_port: GatewayPort,
    external: ExternalNetwork,
    inventory: InventoryView,
    context: CompileContext,
) -> Iterator[NbRow]:
    router = names.edge_router(gateway_port.name)
    networks = _transit_networks(external, transit_address(gateway_port.number), transit_address6(gateway_port.number))
    yield from _transit_port(declared, names.edge_router_name(gateway_port.name), router, networks)
    addresses, announced = [f"{gateway_port.address}/{external.cidr.partition('/')[2]}"], {}
    if address6 := gateway_port_address6(gateway_port, spec, external):
        addresses.append(f"{address6}/{PREFIX_LEN}")
        announced[ANNOUNCED6] = announced_addresses6(declared, gateway_port, address6, inventory)
    port = names.edge_port(gateway_port.name, gateway_port.network)
    mtu, qos = external_gateway_mtu(external, None, context), spec.external.qos if spec.external else None
    columns: dict[str, Any] = {
        "name": port,
        "mac": gateway_port.mac,
        "networks": frozenset(addresses),
        "ha_chassis_group": None,
        "options": mtu_options(port, mtu, follows_meter=limits_inbound(qos)),
    }
    if not gateway_port.pinned:
        columns |= {"ha_chassis_group": names.gateway_group(gateway_port.name), "gateway_chassis": frozenset()}
    yield _row(declared, "Logical_Router_Port", row_uuid("Logical_Router_Port", port), columns, _ports(router))
    switch = names.external_switch(gateway_port.network)
    peer = _peer(declared, gateway_port.peer, port, switch, {"nat-addresses": "router"}, announced)
    group = Parent("Port_Group", names.edge_port_group(declared.name), "ports")
    yield peer if gateway_port.pinned else replace(peer, listed=frozenset((group,)))
    yield from qos_rows(declared, qos, switch, gateway_port.peer)


@dataclass(frozen=True, slots=True, kw_only=True)
class _Family:
    """A router's routes for one address family."""

    routes: tuple[tuple[str, str], ...]
    """(destination, next hop) pairs, including the default route."""
    outside: str
    """The external network's prefix, or "" if it has none in this family."""
    hops_outside: frozenset[str]
    """The next hops that are in the external network."""
    distributed: str
    """The distributed router's address in the transit switch."""
    edge_address: Callable[[int], str]

    @property
    def outward(self) -> list[str]:
        """The destinations that are reached through the external network."""
        return sorted({self.outside, *(to for to, via in self.routes if via in self.hops_outside)} - {""})


def _families(spec: Router, external: ExternalNetwork) -> Iterator[_Family]:
    outside = parse_subnet(external.cidr)
    routes = _with_default(spec, ANYWHERE, external.gateway)
    yield _Family(
        routes=routes,
        outside=external.cidr,
        hops_outside=frozenset(via for _, via in routes if parse_address(via) in outside),
        distributed=DISTRIBUTED_ADDRESS,
        edge_address=transit_address,
    )
    prefix6 = external.cidr6 or ""
    routes = _with_default(spec, ANYWHERE6, external.gateway6)
    yield _Family(
        routes=routes,
        outside=prefix6,
        hops_outside=frozenset(via for _, via in routes if is_link_local(via) or (prefix6 and is_within(via, prefix6))),
        distributed=DISTRIBUTED_ADDRESS6,
        edge_address=transit_address6,
    )


def _with_default(spec: Router, anywhere: str, gateway: str | None) -> tuple[tuple[str, str], ...]:
    """Return the routes in the address family of `anywhere`. A declared default route replaces the implicit one."""
    routes = [(route.to, route.via) for route in spec.routes if route.is_ipv6 == (":" in anywhere)]
    if gateway and all(to != anywhere for to, _ in routes):  # two default routes would form an ECMP pair
        routes.append((anywhere, gateway))
    return tuple(routes)


def _route_rows(
    declared: Declared, family: _Family, gateway_ports: Sequence[GatewayPort], unreachable: Mapping[str, frozenset[str]]
) -> Iterator[NbRow]:
    """Yield the static routes: external destinations via the edge routers, internal ones via the main router."""
    distributed, port, outward = names.logical_router(declared.name), names.transit_port(declared.name), family.outward
    external = [(to, via) for to, via in family.routes if via in family.hops_outside]
    # Edge routers never send a destination with next hops on both sides back, because it would loop.
    inward = list(dict.fromkeys(to for to, _ in family.routes if to not in outward))
    for gateway_port in gateway_ports:
        own = names.edge_router(gateway_port.name)
        for to, via in installed(external, unreachable.get(gateway_port.name, frozenset())):
            # A link-local next hop needs an explicit output port.
            leaves_by = names.edge_port(gateway_port.name, gateway_port.network) if ":" in via else None
            yield _route(declared, own, f"{gateway_port.name} {to} via {via}", to, via, leaves_by)
        for to in inward if family.outside else ():
            yield _route(declared, own, f"{gateway_port.name} {to} inward", to, family.distributed, None)
        for to in outward:
            yield _route(
                declared,
                distributed,
                f"{gateway_port.name} {to} outward",
                to,
                family.edge_address(gateway_port.number),
                port,
            )
    for to, via in installed(family.routes, unreachable.get(gateway_ports[0].name, frozenset())):
        if via not in family.hops_outside and to != family.outside:
            yield _route(declared, distributed, f"{declared.name} {to} via {via}", to, via, None)
    for to in (to for to in inward if to not in (ANYWHERE, ANYWHERE6)):
        within = [each for each in outward if _is_narrower(each, to)]
        yield from internal_traffic_policy(declared, declared, to, within)


def _is_narrower(prefix: str, other: str) -> bool:
    inner, outer = ip_network(prefix), ip_network(other)
    return inner.prefixlen > outer.prefixlen and inner.network_address in outer


def _transit_switch(router: str) -> str:
    return row_uuid("Logical_Switch", f"{router}_transit")


def _transit_port(declared: Declared, router_name: str, router: str, networks: frozenset[str]) -> Iterator[NbRow]:
    port = names.transit_port(router_name)
    columns: dict[str, Any] = {
        "name": port,
        "mac": derived_mac("transit", router_name),
        "networks": networks,
        "ha_chassis_group": None,
        "options": {},
    }
    yield _row(declared, "Logical_Router_Port", row_uuid("Logical_Router_Port", port), columns, _ports(router))
    yield _peer(declared, f"transit__{router_name}", port, _transit_switch(declared.name), {}, {})


def _peer(declared: Declared, name: str, port: str, switch: str, more: dict[str, str], noted: dict[str, str]) -> NbRow:
    columns = {
        "name": name,
        "type": "router",
        "addresses": frozenset(("router",)),
        "options": {"router-port": port, **more},
    }
    uuid = row_uuid("Logical_Switch_Port", name)
    return _row(declared, "Logical_Switch_Port", uuid, columns, Parent("Logical_Switch", switch, "ports"), noted)


def _route(declared: Declared, router: str, identity: str, to: str, via: str, port: str | None) -> NbRow:
    columns = {"ip_prefix": to, "nexthop": via, "output_port": port, "policy": None}
    uuid = row_uuid("Logical_Router_Static_Route", identity)
    parent = Parent("Logical_Router", router, "static_routes")
    return _row(declared, "Logical_Router_Static_Route", uuid, columns, parent)


def _ports(router: str) -> Parent:
    return Parent("Logical_Router", router, "ports")


def _row(
    declared: Declared,
    table: str,
    uuid: str,
    columns: dict[str, Any],
    parent: Parent | None = None,
    noted: Mapping[str, str] | None = None,
) -> NbRow:
    owner = {OWNER: str(declared.key), **(noted or {})}
    return NbRow(table, uuid, {**columns, "external_ids": owner}, declared.key, parent)
