"""Rows of networks: the switch, the localnet port, the router port, and SNAT.

The router port and the SNAT rows belong to the network, not the router. Otherwise a router with a thousand networks
would be recompiled whenever one is added or removed.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from ovenbird.model.addresses import gateway_address
from ovenbird.model.ipv6 import PREFIX_LEN, router_address6
from ovenbird.model.objects.kinds import Declared, ExternalNetwork, Key, Network, Router
from ovenbird.plan.northbound.dhcp import dhcp_options, dhcp_rows, dhcpv6_options, router_port_mac, uses_dhcpv6
from ovenbird.plan.northbound.edge_routers import network_edge_rows
from ovenbird.plan.northbound.qos import mtu_options
from ovenbird.plan.objects import names
from ovenbird.plan.objects.gateway_ports import gateway_ports_of, has_edge_routers
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.ipv6 import gateway_port_address6
from ovenbird.plan.objects.load_balancers import balancers_in, own_addresses
from ovenbird.plan.objects.mtu import IPV6_MIN_MTU, CompileContext, internal_gateway_mtu, network_mtu
from ovenbird.plan.objects.rows import BALANCERS, HAS_BALANCERS, OWNER, NbRow, Parent, row_uuid

RA_MAX_INTERVAL_S = "60"
"""A starting workload sends a solicitation. Periodic advertisements are for workloads older than the prefix."""
UNTRACKED_PRIORITY = 1
"""Low, so that other ACLs still drop packets from the VLAN."""


def external_network_rows(declared: Declared, spec: ExternalNetwork) -> tuple[NbRow, ...]:
    """Return the switch of a provider network and its localnet port."""
    owner = {OWNER: str(declared.key)}
    switch = names.external_switch(declared.name)
    return (
        NbRow("Logical_Switch", switch, {"name": declared.name, "external_ids": owner}, declared.key),
        _localnet_row(declared, switch, spec.physnet, spec.vlan),
    )


def _localnet_row(declared: Declared, switch: str, physnet: str, vlan: int | None) -> NbRow:
    localnet = names.localnet_port(declared.name)
    return NbRow(
        "Logical_Switch_Port",
        row_uuid("Logical_Switch_Port", localnet),
        {
            "name": localnet,
            "type": "localnet",
            "addresses": frozenset(("unknown",)),
            "options": {"network_name": physnet},
            # Set both. Since 26.03.2, ovn-northd clears a tag without a request; older versions never clear a tag.
            "tag": vlan,
            "tag_request": vlan,
            "external_ids": {OWNER: str(declared.key)},
        },
        declared.key,
        Parent("Logical_Switch", switch, "ports"),
    )


def network_rows(
    declared: Declared, spec: Network, inventory: InventoryView, context: CompileContext
) -> tuple[NbRow, ...]:
    """Return the switch of a network, its DHCP options, and the rows that connect it to its router."""
    owner = {OWNER: str(declared.key)}
    switch = names.network_switch(declared.name)
    router = inventory.get(Key("Router", spec.router)) if spec.router else None
    # Workloads reach their own router's load balancers only if the switch also has them, because ovn-northd balances on
    # the client's switch. An empty group does not send any traffic through connection tracking.
    groups = frozenset((names.load_balancer_group(router.name),) if router else ())
    rows = [
        NbRow(
            "Logical_Switch",
            switch,
            {"name": declared.name, "external_ids": owner},
            declared.key,
            members={"load_balancer_group": groups},
        )
    ]
    router_spec = router.spec if router and isinstance(router.spec, Router) else None
    if spec.physnet is not None:
        localnet = _localnet_row(declared, switch, names.vlan_physnet(spec.physnet), spec.vlan)
        rows += _untracked(declared, localnet) if router else (localnet,)
        if router and router_spec and router_spec.external and not has_edge_routers(router_spec):
            rows += _one_host_routes(
                declared, spec, names.chassisredirect_port(router.name, router_spec.external.network)
            )
    rows += dhcp_rows(declared, spec, router_spec, context)
    if router and router_spec:
        rows += _attachment_rows(declared, spec, router, inventory, context)
        if has_edge_routers(router_spec):
            rows += network_edge_rows(declared, spec, router, router_spec, inventory)
        else:
            rows += _snat_rows(declared, spec, router, router_spec, inventory)
    return tuple(rows)


def _untracked(declared: Declared, localnet: NbRow) -> Iterator[NbRow]:
    """Yield a VLAN's localnet port, and ACLs that exempt it from connection tracking.

    Each direction is routed on its sender's host, so the VLAN may carry only the replies. Once the router has a load
    balancer, OVN tracks localnet ports and would drop them as invalid. The workloads' own ports still filter them.
    """
    owner, (group, name) = {OWNER: str(declared.key)}, _vlan_group(declared)
    yield NbRow("Port_Group", group, {"name": name, "external_ids": owner}, declared.key)
    yield replace(localnet, listed=frozenset((Parent("Port_Group", group, "ports"),)))
    for direction, port in (("from-lport", "inport"), ("to-lport", "outport")):
        columns = {
            "direction": direction,
            "priority": UNTRACKED_PRIORITY,
            "match": f"{port} == @{name}",
            "action": "allow-stateless",
            "external_ids": owner,
        }
        uuid = row_uuid("ACL", f"{declared.key} VLAN {direction}")
        yield NbRow("ACL", uuid, columns, declared.key, Parent("Port_Group", group, "acls"))


def _one_host_routes(declared: Declared, spec: Network, gateway_port: str) -> Iterator[NbRow]:
    """Yield the ACLs that leave the packets of a VLAN's physical machines to the router's active gateway.

    No host sends from the router's MAC address, so the switches flood frames for it to all of them, and each would
    route its copy. All must still get ARP replies and neighbor advertisements, which answer their own requests.
    """
    group, name = _vlan_group(declared)
    routed = f"eth.dst == {router_port_mac(declared)}"
    elsewhere = f'!is_chassis_resident("{gateway_port}")'
    acls = {
        "IP": (1, "drop", f"{routed} && ip && {elsewhere}"),
        "ARP": (1, "drop", f"arp.op == 1 && arp.tpa == {gateway_address(spec.cidr, spec.gateway)} && {elsewhere}"),
        **({"ND": (2, "allow-stateless", f"{routed} && nd_na")} if spec.cidr6 else {}),
    }
    for kind, (rank, action, match) in acls.items():
        columns = {
            "direction": "from-lport",
            "priority": UNTRACKED_PRIORITY + rank,
            "match": f"inport == @{name} && {match}",
            "action": action,
            "external_ids": {OWNER: str(declared.key)},
        }
        uuid = row_uuid("ACL", f"{declared.key} VLAN {kind}")
        yield NbRow("ACL", uuid, columns, declared.key, Parent("Port_Group", group, "acls"))


def _vlan_group(declared: Declared) -> tuple[str, str]:
    """Return the UUID and the name of the port group that has a VLAN's localnet port."""
    return row_uuid("Port_Group", f"{declared.key} VLAN"), f"vlan_{declared.name.replace('-', '_')}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Advertised:
    """What a network tells its workloads, by the names of OVN's options."""

    ipv4: Mapping[str, str]
    """Without DHCP, only what a workload must be given by hand in any case."""
    ipv6: Mapping[str, str]


def advertised(name: str, inventory: InventoryView, context: CompileContext) -> Advertised | None:
    """Return the settings of DHCP, DHCPv6 and router advertisements; None if the network does not exist."""
    declared = inventory.get(Key("Network", name))
    if declared is None or not isinstance(spec := declared.spec, Network):
        return None
    router = inventory.spec(Router, spec.router)
    options = dhcp_options(declared, spec, router, context)
    ipv4 = options if spec.dhcp else {key: value for key, value in options.items() if key in ("mtu", "router")}
    ipv6 = dhcpv6_options(declared, spec) if uses_dhcpv6(spec) else {}
    if spec.cidr6 and (router or spec.dhcp6):
        ipv6 |= {"prefix": spec.cidr6, **(_router_advertisements(spec, router, context) if router else {})}
    return Advertised(ipv4={**ipv4, "netmask": f"/{spec.cidr.partition('/')[2]}"}, ipv6=ipv6)


def _router_advertisements(spec: Network, router: Router, context: CompileContext) -> dict[str, str]:
    """Return the router advertisement settings (ovn-nb(5), Logical_Router_Port.ipv6_ra_configs)."""
    configs = {
        "address_mode": "dhcpv6_stateful" if spec.dhcp6 else "dhcpv6_stateless" if spec.dns6 else "slaac",
        "send_periodic": "true",
        "max_interval": RA_MAX_INTERVAL_S,
        "mtu": str(max(network_mtu(spec, router, context), IPV6_MIN_MTU)),
    }
    return {**configs, "rdnss": spec.dns6[0]} if spec.dns6 else configs


def _attachment_rows(
    declared: Declared, spec: Network, router: Declared, inventory: InventoryView, context: CompileContext
) -> list[NbRow]:
    owner, router_spec = {OWNER: str(declared.key)}, router.spec
    assert isinstance(router_spec, Router)
    port, peer = names.router_port(router.name, declared.name), names.peer_port(declared.name, router.name)
    addresses = [f"{gateway_address(spec.cidr, spec.gateway)}/{spec.cidr.partition('/')[2]}"]
    if spec.cidr6:
        addresses.append(f"{router_address6(spec.cidr6)}/{PREFIX_LEN}")
    mtu = internal_gateway_mtu(spec, router_spec, context)
    is_proxy_harmful = spec.physnet is not None and context.capabilities.arp_proxy_answers_localnet
    proxy = {} if is_proxy_harmful else _arp_proxy(declared, inventory)
    announced = {HAS_BALANCERS: "true", BALANCERS: f"{router_port_mac(declared)} {proxy['arp_proxy']}"} if proxy else {}
    return [
        NbRow(
            "Logical_Router_Port",
            row_uuid("Logical_Router_Port", f"Network/{port}"),
            {
                "name": port,
                "mac": router_port_mac(declared),
                "networks": frozenset(addresses),
                "ha_chassis_group": None,
                "options": mtu_options(port, mtu, follows_meter=True),  # any of its ports may have a rate limit
                "ipv6_ra_configs": _router_advertisements(spec, router_spec, context) if spec.cidr6 else {},
                "external_ids": owner,
            },
            declared.key,
            Parent("Logical_Router", names.logical_router(router.name), "ports"),
        ),
        NbRow(
            "Logical_Switch_Port",
            row_uuid("Logical_Switch_Port", f"Network/{peer}"),
            {
                "name": peer,
                "type": "router",
                "addresses": frozenset(("router",)),
                "options": {"router-port": port, **proxy},
                "external_ids": owner | announced,
            },
            declared.key,
            Parent("Logical_Switch", names.network_switch(declared.name), "ports"),
        ),
    ]


def _arp_proxy(network: Declared, inventory: InventoryView) -> dict[str, str]:
    """Return the option that resolves the addresses of a network's load balancers to the router's MAC address.

    The switch translates only a packet's IP destination, so the router has to deliver it to the target.
    """
    addresses = {address for balancer in balancers_in(network.key, inventory) for address in own_addresses(balancer)}
    return {"arp_proxy": " ".join(sorted(addresses))} if addresses else {}


def _snat_rows(
    declared: Declared, spec: Network, router: Declared, router_spec: Router, inventory: InventoryView
) -> Iterator[NbRow]:
    """Yield the network's SNAT rows for each gateway port of its router that uses SNAT."""
    for at, (gateway_port, external) in enumerate(zip(gateway_ports_of(router), router_spec.externals, strict=True)):
        identity = f"Network/{declared.name}" if at == 0 else f"Network/{declared.name}/{gateway_port.network}"
        if address := external.outgoing_address("Network", declared.name) or (
            gateway_port.address if external.snat else ""
        ):
            yield snat_row(declared, router, identity, spec.cidr, address)
        external_network = (
            inventory.spec(ExternalNetwork, gateway_port.network) if external.snat6 and spec.cidr6 else None
        )
        if (
            external_network
            and spec.cidr6
            and gateway_port.address
            and (address6 := gateway_port_address6(gateway_port, router_spec, external_network))
        ):
            yield snat_row(declared, router, f"{identity} IPv6", spec.cidr6, address6)


def snat_row(declared: Declared, router: Declared, identity: str, inside: str, outside: str) -> NbRow:
    """Return the SNAT row for a source address or network."""
    return NbRow(
        "NAT",
        row_uuid("NAT", identity),
        {
            "type": "snat",
            "external_ip": outside,
            "logical_ip": inside,
            "external_mac": None,
            "logical_port": None,
            "options": {},
            "external_ids": {OWNER: str(declared.key)},
        },
        declared.key,
        Parent("Logical_Router", names.logical_router(router.name), "nat"),
    )
