"""Rows of a router: the Logical_Router, its static routes, its group of load balancers, and its external leg.

The leg is a distributed gateway port: a router port with an HA chassis group. `options:chassis` would turn the router
into a gateway router and make northd skip such a port with no more than a log line, so the whole `options` column is
ours. Without any gateway the leg is left out: a router port without a group would be claimed by every chassis at once.
"""

from __future__ import annotations

from ovenbird.model.addresses6 import PREFIX_LEN
from ovenbird.model.objects import Declared, ExternalNetwork, Router
from ovenbird.plan.declared import names
from ovenbird.plan.declared.addressing6 import announced_addresses6, gateway_port_address6
from ovenbird.plan.declared.gateway_ports import GatewayPort, gateway_ports_of, is_pinned
from ovenbird.plan.declared.inventory import InventoryView
from ovenbird.plan.declared.mtu import CompileContext, external_gateway_mtu, is_bridged
from ovenbird.plan.declared.rows import (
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
from ovenbird.plan.gateways.dead_hops import dead_hops_of, installed
from ovenbird.plan.northbound.gateway_router import (
    ANYWHERE,
    ANYWHERE6,
    MAC_BINDING_AGING,
    SHARED_SWITCH_OPTIONS,
    pinned_rows,
    watch_rows,
)
from ovenbird.plan.northbound.multi_external import default_network
from ovenbird.plan.northbound.qos import qos_rows


def router_rows(
    declared: Declared, spec: Router, inventory: InventoryView, context: CompileContext
) -> tuple[NbRow, ...]:
    """Return the rows of a router, without those that its networks and floating IPs own."""
    balancers = names.load_balancer_group(declared.name)
    pinned = is_pinned(spec)
    rows = [
        NbRow("Load_Balancer_Group", balancers, {"name": declared.name}, declared.key),
        NbRow(
            "Logical_Router",
            names.logical_router(declared.name),
            {
                "name": declared.name,
                "options": {**MAC_BINDING_AGING, **(SHARED_SWITCH_OPTIONS if spec.external and not pinned else {})},
                "external_ids": {OWNER: str(declared.key)},
            },
            declared.key,
            members={"load_balancer_group": frozenset(() if pinned else (balancers,))},
        ),
    ]
    external = inventory.spec(ExternalNetwork, spec.external.network) if spec.external else None
    legs = [leg for leg in gateway_ports_of(declared) if leg.address and inventory.spec(ExternalNetwork, leg.network)]
    placed = [leg for leg in legs if context.placement.routers.get(leg.name)]
    for leg in placed:
        rows += _group_rows(declared, leg.name, context)
    if external and pinned:
        rows += pinned_rows(declared, spec, external, inventory, context)
        rows += watch_rows(declared, placed)
        return tuple(rows)
    declared_to = {route.to for route in spec.routes}
    for leg in placed:
        if leads_to := inventory.spec(ExternalNetwork, leg.network):
            rows += _gateway_port_rows(declared, spec, leg, leads_to, inventory, context)
            # A declared default route takes the place of the implied one: two would be an ECMP pair.
            if leg.network == default_network(spec, inventory) and ANYWHERE not in declared_to:
                port = names.router_port(declared.name, leg.network)
                rows.append(_route_row(declared, "default", ANYWHERE, str(leads_to.gateway), port))
            if leg.network == default_network(spec, inventory, ipv6=True) and ANYWHERE6 not in declared_to:
                port = names.router_port(declared.name, leg.network)
                rows.append(_route_row(declared, "default IPv6", ANYWHERE6, str(leads_to.gateway6), port))
    silent = dead_hops_of(declared.name, spec, context.placement.unreachable_hops)
    routes = installed(((route.to, route.via) for route in spec.routes), silent)
    rows += [_route_row(declared, f"{to} via {via}", to, via) for to, via in routes]
    return tuple(rows)


def _group_rows(declared: Declared, leg: str, context: CompileContext) -> list[NbRow]:
    owner = {OWNER: str(declared.key)}
    group = names.gateway_group(leg)
    parent = Parent("HA_Chassis_Group", group, "ha_chassis")
    placement = context.placement
    gateways = placement.routers.get(leg, ())
    if leg in placement.vacant:
        gateways = (*gateways, (VACANT, 0))
    intent = {PREFERRED_KEY: placement.preferred_gateway(leg)}
    if request := placement.requests.get(leg):
        intent[PREFERRED_REQUEST_KEY] = str(request)
    if silent := placement.unreachable_hops.get(leg):
        intent[UNREACHABLE_HOPS_KEY] = " ".join(sorted(silent))
    return [
        NbRow("HA_Chassis_Group", group, {"name": leg, "external_ids": {**owner, **intent}}, declared.key),
        *(
            NbRow(
                "HA_Chassis",
                row_uuid("HA_Chassis", f"{leg}_{gateway}"),
                {"chassis_name": gateway, "priority": priority, "external_ids": owner},
                declared.key,
                parent,
            )
            for gateway, priority in gateways
        ),
    ]


def _gateway_port_rows(
    declared: Declared,
    spec: Router,
    leg: GatewayPort,
    external: ExternalNetwork,
    inventory: InventoryView,
    context: CompileContext,
) -> list[NbRow]:
    owner, network = {OWNER: str(declared.key)}, leg.network
    addresses = [f"{leg.address}/{external.cidr.partition('/')[2]}"]
    told: dict[str, str] = {}
    if address6 := gateway_port_address6(leg, spec, external):
        addresses.append(f"{address6}/{PREFIX_LEN}")
        told[ANNOUNCED6] = announced_addresses6(declared, leg, address6, inventory)
    port, peer, switch = names.router_port(declared.name, network), leg.peer, names.external_switch(network)
    qos = next((each.qos for each in spec.externals if each.network == network), None)
    mtu = external_gateway_mtu(external, spec, context)
    options = {"gateway_mtu": str(mtu)} if mtu else {}
    if is_bridged(spec):
        options["redirect-type"] = "bridged"
    return [
        NbRow(
            "Logical_Router_Port",
            row_uuid("Logical_Router_Port", f"ExternalNetwork/{port}"),
            {
                "name": port,
                "mac": leg.mac,
                "networks": frozenset(addresses),
                # A second list beside the group would be one that OVN ignores, and that people believe.
                "gateway_chassis": frozenset(),
                "ha_chassis_group": names.gateway_group(leg.name),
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
                # Without nat-addresses a new active gateway announces nothing but the port's own address.
                "options": {"router-port": port, "nat-addresses": "router"},
                "external_ids": {**owner, **told},
            },
            declared.key,
            Parent("Logical_Switch", switch, "ports"),
        ),
        *qos_rows(declared, qos, switch, peer),
    ]


def _route_row(declared: Declared, identity: str, to: str, via: str, output_port: str | None = None) -> NbRow:
    """Return a static route; `output_port` None lets northd find the port whose network holds `via`."""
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
