"""Rows of a router: the Logical_Router, its static routes, its load balancer group, and its gateway ports.

A distributed gateway port is a router port with an HA chassis group. `options:chassis` would turn the router into a
gateway router, and ovn-northd would then skip the port with only a log message, so Ovenbird owns that key. A gateway
port without any gateway is omitted, because every chassis would claim a router port that has no group.
"""

from collections.abc import Iterator

from ovenbird.model.ipv6 import PREFIX_LEN
from ovenbird.model.objects.kinds import Declared, ExternalNetwork, Router
from ovenbird.plan.gateways.routes.ecmp import dead_hops_of, installed
from ovenbird.plan.northbound.edge_routers import (
    ANYWHERE,
    ANYWHERE6,
    SHARED_SWITCH_OPTIONS,
    edge_rows,
    snat_on,
    watch_rows,
)
from ovenbird.plan.northbound.qos import limits_inbound, mtu_options, qos_rows
from ovenbird.plan.northbound.reply_routes import default_network
from ovenbird.plan.northbound.security_groups import forged_policy
from ovenbird.plan.objects import names
from ovenbird.plan.objects.gateway_ports import GatewayPort, gateway_ports_of, has_edge_routers, is_pinned
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.ipv6 import announced_addresses6, gateway_port_address6
from ovenbird.plan.objects.mtu import CompileContext, external_gateway_mtu, is_bridged
from ovenbird.plan.objects.route_snat import route_translation
from ovenbird.plan.objects.rows import (
    ANNOUNCED6,
    OWNER,
    PREFERRED_KEY,
    PREFERRED_REQUEST_KEY,
    UNREACHABLE_HOPS_KEY,
    VACANT,
    NbRow,
    Parent,
    row_uuid,
)

_LINK_ONLY = "icmp6.type == {130, 131, 132, 133, 134}"
"""MLD and router discovery, which are valid only on a link. OVN exempts them from ACLs, but would route them."""


def router_rows(
    declared: Declared, spec: Router, inventory: InventoryView, context: CompileContext
) -> tuple[NbRow, ...]:
    """Return the rows of a router, excluding those that its networks and floating IPs own."""
    balancers = names.load_balancer_group(declared.name)
    uses_edges = has_edge_routers(spec)
    external_options = SHARED_SWITCH_OPTIONS if spec.external and not uses_edges else {}
    rows = [
        NbRow("Load_Balancer_Group", balancers, {"name": declared.name}, declared.key),
        NbRow(
            "Logical_Router",
            names.logical_router(declared.name),
            {
                "name": declared.name,
                "options": external_options,
                "external_ids": {OWNER: str(declared.key)},
            },
            declared.key,
            members={"load_balancer_group": frozenset(() if uses_edges else (balancers,))},
        ),
        forged_policy(declared.key, names.logical_router(declared.name), "link-local", _LINK_ONLY),
    ]
    external = inventory.spec(ExternalNetwork, spec.external.network) if spec.external else None
    gateway_ports = [
        gateway_port
        for gateway_port in gateway_ports_of(declared)
        if gateway_port.address and inventory.spec(ExternalNetwork, gateway_port.network)
    ]
    placed = [gateway_port for gateway_port in gateway_ports if context.placement.routers.get(gateway_port.name)]
    for gateway_port in placed:
        rows += _group_rows(declared, gateway_port.name, context)
    rows += _route_snat_rows(declared, spec, gateway_ports, inventory)
    if external and uses_edges:
        rows += edge_rows(declared, spec, external, inventory, context)
        if is_pinned(declared):
            rows += watch_rows(declared, placed)
        return tuple(rows)
    declared_to = {route.to for route in spec.routes}
    for gateway_port in placed:
        if external_network := inventory.spec(ExternalNetwork, gateway_port.network):
            rows += _gateway_port_rows(declared, spec, gateway_port, external_network, inventory, context)
            # A declared default route replaces the implicit one. Two would form an ECMP pair.
            if gateway_port.network == default_network(spec, inventory) and ANYWHERE not in declared_to:
                port = names.router_port(declared.name, gateway_port.network)
                rows.append(_route_row(declared, "default", ANYWHERE, str(external_network.gateway), port))
            if gateway_port.network == default_network(spec, inventory, ipv6=True) and ANYWHERE6 not in declared_to:
                port = names.router_port(declared.name, gateway_port.network)
                rows.append(_route_row(declared, "default IPv6", ANYWHERE6, str(external_network.gateway6), port))
    unreachable = dead_hops_of(declared.name, spec, context.placement.unreachable_hops)
    routes = installed(((route.to, route.via) for route in spec.routes), unreachable)
    rows += [_route_row(declared, f"{to} via {via}", to, via) for to, via in routes]
    return tuple(rows)


def _route_snat_rows(
    declared: Declared, spec: Router, gateway_ports: list[GatewayPort], inventory: InventoryView
) -> Iterator[NbRow]:
    """Yield the SNAT rows of routed prefixes. ECMP routes share them, and they stay while a route is withdrawn."""
    for route in {route.to: route for route in spec.routes if route.snat}.values():
        translation = route_translation(declared.name, spec, route, inventory)
        for gateway_port in gateway_ports:
            external = inventory.spec(ExternalNetwork, gateway_port.network)
            if external is None or gateway_port.network not in translation:
                continue
            own = gateway_port_address6(gateway_port, spec, external) if route.is_ipv6 else gateway_port.address
            if address := translation[gateway_port.network] or own:
                identity = f"{declared.key} {gateway_port.binding} {route.to}"
                yield snat_on(declared, gateway_port.logical_router, identity, route.to, address)


def _group_rows(declared: Declared, gateway_port: str, context: CompileContext) -> list[NbRow]:
    owner = {OWNER: str(declared.key)}
    group = names.gateway_group(gateway_port)
    parent = Parent("HA_Chassis_Group", group, "ha_chassis")
    placement = context.placement
    gateways = placement.routers.get(gateway_port, ())
    if gateway_port in placement.vacant:
        gateways = (*gateways, (VACANT, 0))
    intent = {PREFERRED_KEY: placement.preferred_gateway(gateway_port)}
    if request := placement.requests.get(gateway_port):
        intent[PREFERRED_REQUEST_KEY] = str(request)
    if unreachable := placement.unreachable_hops.get(gateway_port):
        intent[UNREACHABLE_HOPS_KEY] = " ".join(sorted(unreachable))
    return [
        NbRow("HA_Chassis_Group", group, {"name": gateway_port, "external_ids": {**owner, **intent}}, declared.key),
        *(
            NbRow(
                "HA_Chassis",
                row_uuid("HA_Chassis", f"{gateway_port}_{gateway}"),
                {"chassis_name": context.names.chassis(gateway), "priority": priority, "external_ids": owner},
                declared.key,
                parent,
            )
            for gateway, priority in gateways
        ),
    ]


def _gateway_port_rows(
    declared: Declared,
    spec: Router,
    gateway_port: GatewayPort,
    external: ExternalNetwork,
    inventory: InventoryView,
    context: CompileContext,
) -> list[NbRow]:
    owner, network = {OWNER: str(declared.key)}, gateway_port.network
    addresses = [f"{gateway_port.address}/{external.cidr.partition('/')[2]}"]
    announced: dict[str, str] = {}
    if address6 := gateway_port_address6(gateway_port, spec, external):
        addresses.append(f"{address6}/{PREFIX_LEN}")
        announced[ANNOUNCED6] = announced_addresses6(declared, gateway_port, address6, inventory)
    port, peer, switch = names.router_port(declared.name, network), gateway_port.peer, names.external_switch(network)
    settings = next(each for each in spec.externals if each.network == network)
    # In OVN 23.03, other routers on the same gateway can resolve an SNAT address only if the port itself has it.
    addresses += [f"{each.address}/32" for each in settings.outgoing]
    mtu = external_gateway_mtu(external, spec, context)
    options = mtu_options(port, mtu, follows_meter=limits_inbound(settings.qos))
    if is_bridged(spec):
        options["redirect-type"] = "bridged"
    return [
        NbRow(
            "Logical_Router_Port",
            row_uuid("Logical_Router_Port", f"ExternalNetwork/{port}"),
            {
                "name": port,
                "mac": gateway_port.mac,
                "networks": frozenset(addresses),
                # OVN ignores gateway_chassis if there is a group, so a list here would only mislead operators.
                "gateway_chassis": frozenset(),
                "ha_chassis_group": names.gateway_group(gateway_port.name),
                "options": options,
                "external_ids": owner,
            },
            declared.key,
            Parent("Logical_Router", names.logical_router(declared.name), "ports"),
        ),
        NbRow(
            "Logical_Switch_Port",
            row_uuid("Logical_Switch_Port", f"ExternalNetwork/{peer}"),
            {
                "name": peer,
                "type": "router",
                "addresses": frozenset(("router",)),
                # Without nat-addresses, a newly active gateway announces only the port's own address.
                "options": {"router-port": port, "nat-addresses": "router"},
                "external_ids": {**owner, **announced},
            },
            declared.key,
            Parent("Logical_Switch", switch, "ports"),
        ),
        *qos_rows(declared, settings.qos, switch, peer),
    ]


def _route_row(declared: Declared, identity: str, to: str, via: str, output_port: str | None = None) -> NbRow:
    """Return a static route. If `output_port` is None, ovn-northd selects the port whose network contains `via`."""
    return NbRow(
        "Logical_Router_Static_Route",
        row_uuid("Logical_Router_Static_Route", f"{declared.name} {identity}"),
        {
            "ip_prefix": to,
            "nexthop": via,
            "output_port": output_port,
            "policy": None,
            "external_ids": {OWNER: str(declared.key)},
        },
        declared.key,
        Parent("Logical_Router", names.logical_router(declared.name), "static_routes"),
    )
