"""Compiles one declared object into the NB rows that should exist for it, regardless of the current NB contents.

    ExternalNetwork  Logical_Switch, localnet port; during a partition: HA_Chassis_Group, HA_Chassis, watch port
    SecurityGroup    Port_Groups, ACLs; as its anchor: Logical_Switch, Logical_Switch_Port; as a peer: router policies
    Network          Logical_Switch; for DHCP: DHCP_Options, Port_Group, ACLs; on its router: router port, peer port,
                     SNAT; without one: the DHCP server's port; with a domain: Port_Group, ACL, QoS, policies, DNS
    Router           Logical_Router, routes, a policy, Load_Balancer_Group; per gateway port: HA_Chassis_Group,
                     HA_Chassis, router port, peer port, default route; or edge routers instead
    Port             Logical_Switch_Port; in a network with a domain: DNS
    FloatingIP       NAT; router policies
    LoadBalancer     Load_Balancer; in the port groups of its targets: hairpin ACLs; if internal: DNS, router policies

Ports, floating IPs and gateway ports with QoS settings also have QoS rows. A router has a Copp row and a meter,
and a port with a connection limit has a Port_Group and an ACL.

A row belongs to the object that most often causes it to change, so that few objects are recompiled after a change (see
`plan.northbound.dirty`). Compilation never reads NB and never fails. An object with missing references gets only the
rows that do not need them; rejecting such objects is the task of admission.
"""

from collections.abc import Iterator

from ovenbird.model.objects.kinds import (
    Declared,
    ExternalNetwork,
    FloatingIP,
    Key,
    LoadBalancer,
    Network,
    Port,
    Router,
    SecurityGroup,
)
from ovenbird.plan.northbound.bfd_watch import BFD_WATCH, foreign_watch_rows, watch_rows
from ovenbird.plan.northbound.dhcp import filtered_clients, uses_dhcpv6
from ovenbird.plan.northbound.dns import filter_membership, record_rows, responder_rows, shared_record_rows
from ovenbird.plan.northbound.earlier_orders import EARLIER_ORDERS, earlier_rows
from ovenbird.plan.northbound.load_balancers import load_balancer_rows
from ovenbird.plan.northbound.migration import arrival_policies
from ovenbird.plan.northbound.network import external_network_rows, network_rows, snat_row
from ovenbird.plan.northbound.protection import with_copp, with_tracking
from ovenbird.plan.northbound.qos import qos_rows
from ovenbird.plan.northbound.reply_routes import floating_ip_pin, reroute_policy, target_address
from ovenbird.plan.northbound.router import router_rows
from ovenbird.plan.northbound.security_groups import port_groups_of, security_group_rows
from ovenbird.plan.northbound.virtual_ips import held_addresses, virtual_columns
from ovenbird.plan.northbound.zone_limits import with_zone_limit
from ovenbird.plan.objects import names
from ovenbird.plan.objects.gateway_ports import floating_ip_gateway_port, gateway_ports_of
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.ipv6 import port_address6
from ovenbird.plan.objects.mtu import CompileContext
from ovenbird.plan.objects.port_settings import routed_prefixes
from ovenbird.plan.objects.reachability import floating_ip_of, router_between
from ovenbird.plan.objects.rows import OWNER, NbRow, Parent, row_uuid
from ovenbird.plan.objects.virtual_ips import peer_groups

__all__ = ["CompileContext", "compile_object"]


def compile_object(key: Key, inventory: InventoryView, context: CompileContext) -> tuple[NbRow, ...]:
    """Return the rows of an object, parents first. An undeclared object has no rows."""
    declared = inventory.get(key)
    if key == EARLIER_ORDERS:
        return earlier_rows(context.placement.earlier)
    if declared is None:
        return foreign_watch_rows(context) if key == BFD_WATCH else ()
    rows: tuple[NbRow, ...] = ()
    match declared.spec:
        case Port() as spec:
            rows = _port_rows(declared, spec, inventory, context)
            rows = with_tracking(declared, rows) if rows and spec.max_connections else rows
            rows = with_zone_limit(rows, "Logical_Switch_Port", spec.max_connections, context.capabilities)
        case Network() as spec:
            rows = tuple(network_rows(declared, spec, inventory, context))
            rows += tuple(responder_rows(declared, spec, inventory, context.capabilities))
            rows += tuple(shared_record_rows(declared, spec, inventory))
        case Router() as spec:
            rows = with_copp(declared, router_rows(declared, spec, inventory, context))
            rows = with_zone_limit(rows, "Logical_Router", spec.max_connections, context.capabilities)
        case FloatingIP() as spec:
            rows = _floating_ip_rows(declared, spec, inventory)
        case LoadBalancer() as spec:
            rows = load_balancer_rows(declared, spec, inventory, context)
        case SecurityGroup() as spec:
            rows = security_group_rows(declared, spec, inventory)
        case ExternalNetwork() as spec:
            rows = external_network_rows(declared, spec) + watch_rows(declared, spec, context)
    return rows


def _port_rows(declared: Declared, spec: Port, inventory: InventoryView, context: CompileContext) -> tuple[NbRow, ...]:
    network = inventory.spec(Network, spec.network)
    address, mac = declared.assigned.address, declared.assigned.mac
    if network is None or not address or not mac:
        return ()
    address6 = port_address6(declared, network)
    own = [address, address6] if address6 else [address]
    addresses = {" ".join((mac, *own))}
    held, with_own_mac = held_addresses(declared.key, inventory)
    if held:
        # ovn-controller probes an address through a port only if the port lists it, or has an entry without addresses.
        addresses.add(mac)
    if spec.holders:
        security = set()
    elif spec.port_security:
        security = {" ".join((mac, *own, *held, *routed_prefixes(network, (*own, *held), inventory))), *with_own_mac}
        addresses.update(("unknown",) if with_own_mac else ())
    else:
        # Other MAC addresses behind the port are reachable only if OVN sends unknown destinations to the port and
        # learns their location (ovn-nb(5), "unknown"). The workload then answers ARP itself instead of OVN.
        addresses.add("unknown")
        security = set()
    return (
        NbRow(
            "Logical_Switch_Port",
            row_uuid("Logical_Switch_Port", declared.name),
            {
                "name": declared.name,
                "type": "",
                "addresses": frozenset(addresses),
                **(
                    virtual_columns(declared, spec)
                    if spec.holders
                    else {"options": _chassis_options(declared.name, spec, context)}
                ),
                "port_security": frozenset(security),
                # ovn-northd copies the request to `tag`, but older versions never clear that.
                "parent_name": spec.parent,
                "tag": spec.vlan,
                "tag_request": spec.vlan,
                "dhcpv4_options": names.dhcp_options(spec.network) if network.dhcp and not spec.holders else None,
                **(
                    {"dhcpv6_options": None if spec.holders else _dhcpv6(spec.network, network)}
                    if network.cidr6
                    else {}
                ),
                "external_ids": {OWNER: f"Port/{declared.name}"},
            },
            declared.key,
            Parent("Logical_Switch", names.network_switch(spec.network), "ports"),
            listed=frozenset(port_groups_of(peer_groups(spec, network, inventory), spec.network, inventory)).union(
                filter_membership(spec, network), filtered_clients(spec, network)
            ),
        ),
        *record_rows(declared, spec, network.domain, own),
        *qos_rows(declared, spec.qos, names.network_switch(spec.network), declared.name),
        *_outgoing_rows(declared, address, network, inventory),
    )


def _outgoing_rows(declared: Declared, inside: str, network: Network, inventory: InventoryView) -> Iterator[NbRow]:
    """Yield the SNAT rows for a port's outgoing addresses, which take precedence over those of its network."""
    router = inventory.get(Key("Router", network.router)) if network.router else None
    for external in router.spec.externals if router and isinstance(router.spec, Router) else ():
        if router and (address := external.outgoing_address("Port", declared.name)):
            floating = floating_ip_of(declared.name, inventory)
            # A floating IP's rule has the same match and priority, so OVN would pick either.
            if not (floating and isinstance(floating.spec, FloatingIP) and floating.spec.network == external.network):
                yield snat_row(declared, router, f"{declared.key} {external.network}", inside, address)


def _chassis_options(name: str, spec: Port, context: CompileContext) -> dict[str, str]:
    """Return the options that restrict a port to its allowed chassis (ovn-nb(5), Logical_Switch_Port.options)."""
    hosts = dict.fromkeys(map(context.names.chassis, spec.hosts[-1:] if name in context.arrived else spec.hosts))
    if not hosts:
        return {}
    # Without this, the guest's address would be active on both hosts while its memory is being copied.
    moving = {"activation-strategy": "rarp"} if len(hosts) > 1 else {}
    return {"requested-chassis": ",".join(hosts), **moving}


def _dhcpv6(name: str, network: Network) -> str | None:
    return names.dhcpv6_options(name) if uses_dhcpv6(network) else None


def _floating_ip_rows(declared: Declared, spec: FloatingIP, inventory: InventoryView) -> tuple[NbRow, ...]:
    port = inventory.get(Key("Port", spec.port))
    name = router_between(spec.network, spec.port, inventory)
    router = inventory.get(Key("Router", name)) if name else None
    if router is None or port is None or not port.assigned.address or not declared.assigned.address:
        return ()
    gateway_port = floating_ip_gateway_port(router, spec.port)
    where = gateway_port.logical_router if gateway_port else names.logical_router(router.name)
    # ovn-northd distributes NAT only if both external_mac and logical_port are set (ovn-nb(5), NAT.external_mac).
    distributed = spec.distributed and bool(declared.assigned.mac)
    translations = [(f"FloatingIP/{declared.name}", declared.assigned.address, port.assigned.address)]
    inside6 = target_address(port, inventory, ipv6=True)
    if spec.address6 and inside6:
        translations.append((f"FloatingIP/{declared.name} IPv6", spec.address6, inside6))
    rows = [
        NbRow(
            "NAT",
            row_uuid("NAT", identity),
            {
                "type": "dnat_and_snat",
                "external_ip": outside,
                "logical_ip": inside,
                "external_mac": declared.assigned.mac if distributed else None,
                "logical_port": spec.port if distributed else None,
                "options": {"stateless": "true"} if spec.stateless else {},
                "external_ids": {OWNER: str(declared.key)},
            },
            declared.key,
            Parent("Logical_Router", where, "nat"),
        )
        for identity, outside, inside in translations
    ]
    insides = [inside for _, _, inside in translations]
    rows += floating_ip_pin(declared, router, spec.port, insides)
    rows += arrival_policies(declared, router, port, insides, inventory) if distributed else ()
    rows += reroute_policy(declared, spec, router, port.assigned.address, inventory)
    if (
        at := gateway_port
        if gateway_port and gateway_port.is_on_edge_router
        else next((one for one in gateway_ports_of(router) if one.network == spec.network), None)
    ):
        outside = [address for _, address, _ in translations]
        rows += qos_rows(declared, spec.qos, names.external_switch(spec.network), at.peer, outside)
    return tuple(rows)
