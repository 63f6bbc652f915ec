"""Rows for DHCP: a network's options, the address of its server, and the ACLs that confine what OVN exempts for DHCP.

ovn-northd lets DHCP replies pass above all ACLs, and recognizes them only by their addresses and ports (ovn-northd(8),
"Egress Table: to-lport ACLs").
"""

import re
from collections.abc import Iterator

from ovenbird.model.addresses import derived_mac
from ovenbird.model.objects.kinds import Declared, Network, Port, Router
from ovenbird.plan.northbound.security_groups import ALLOWED, FORGED
from ovenbird.plan.objects import names
from ovenbird.plan.objects.mtu import CompileContext, network_mtu
from ovenbird.plan.objects.reachability import groups_of
from ovenbird.plan.objects.rows import OWNER, NbRow, Parent, row_uuid

DHCP_LEASE_S = 43200
"""A port's address never changes, so a long lease costs nothing and outlasts a controller outage."""
SERVER_ROUTE = re.compile(r"\{169\.254\.\d+\.\d+/32,0\.0\.0\.0\}")
"""The route to the server of a network without a router."""


def router_port_mac(network: Declared) -> str:
    """Return the MAC address of the router's port in a network, and of its DHCP server. Admission assigns it."""
    return network.assigned.mac or derived_mac("router-port", network.name)


def server_address(name: str, spec: Network) -> str:
    """Return the address at which clients renew their leases.

    Without a default gateway, that address may be any machine's, or nobody's. The server then has a link-local address,
    which differs between networks so that a guest can be in several, and is clear of 169.254.169.254.
    """
    if spec.default_gateway:
        return spec.default_gateway
    number = int(row_uuid("DHCP server", name)[:8], 16)
    return f"169.254.{1 + number % 63}.{1 + number // 63 % 254}"


def dhcp_options(network: Declared, spec: Network, router: Router | None, context: CompileContext) -> dict[str, str]:
    """Return a network's DHCPv4 options (ovn-nb(5), DHCP_Options)."""
    server = server_address(network.name, spec)
    options = {
        "lease_time": str(DHCP_LEASE_S),
        "server_id": server,
        "server_mac": router_port_mac(network),
        "mtu": str(network_mtu(spec, router, context)),
    }
    options |= {"router": server} if spec.default_gateway else {"classless_static_route": f"{{{server}/32,0.0.0.0}}"}
    if spec.domain:
        options["domain_name"] = f'"{spec.domain}"'  # ovn-northd requires the quotes
    if spec.dns:
        options["dns_server"] = f"{{{', '.join(spec.dns)}}}"
    return options


def uses_dhcpv6(spec: Network) -> bool:
    """Whether a network uses DHCPv6, stateful or stateless."""
    return spec.dhcp6 or bool(spec.dns6)


def dhcpv6_options(network: Declared, spec: Network) -> dict[str, str]:
    """Return a network's DHCPv6 options."""
    options = {"server_id": router_port_mac(network)}
    if spec.dns6:
        options["dns_server"] = f"{{{', '.join(spec.dns6)}}}"
    if not spec.dhcp6:
        options["dhcpv6_stateless"] = "true"
    return options


def dhcp_rows(declared: Declared, spec: Network, router: Router | None, context: CompileContext) -> Iterator[NbRow]:
    """Yield a network's rows for DHCP and DHCPv6."""
    owner = {"external_ids": {OWNER: str(declared.key)}}
    if spec.dhcp:
        columns = {"cidr": spec.cidr, "options": dhcp_options(declared, spec, router, context), **owner}
        yield NbRow("DHCP_Options", names.dhcp_options(declared.name), columns, declared.key)
    if uses_dhcpv6(spec):
        columns6 = {"cidr": spec.cidr6, "options": dhcpv6_options(declared, spec), **owner}
        yield NbRow("DHCP_Options", names.dhcpv6_options(declared.name), columns6, declared.key)
    if spec.dhcp and not spec.default_gateway:
        yield _server_port(declared, spec)
    if spec.dhcp or uses_dhcpv6(spec):
        yield from _filter_rows(declared, spec)


def _server_port(declared: Declared, spec: Network) -> NbRow:
    """Return a port without an interface, for which every host answers ARP."""
    name = names.dhcp_port(declared.name)
    columns = {
        "name": name,
        "type": "localport",
        "addresses": frozenset((f"{router_port_mac(declared)} {server_address(declared.name, spec)}",)),
        "external_ids": {OWNER: str(declared.key)},
    }
    parent = Parent("Logical_Switch", names.network_switch(declared.name), "ports")
    return NbRow("Logical_Switch_Port", row_uuid("Logical_Switch_Port", name), columns, declared.key, parent)


def filtered_clients(spec: Port, network: Network) -> Iterator[Parent]:
    """Yield the port group with the network's ACLs for DHCP, if the port has security groups."""
    if (network.dhcp or uses_dhcpv6(network)) and groups_of(spec, network):
        yield Parent("Port_Group", names.dhcp_group(spec.network), "ports")


def _filter_rows(declared: Declared, spec: Network) -> Iterator[NbRow]:
    """Yield the ACLs that allow renewals and drop forged replies. They apply only while the port group has a port."""
    owner = {"external_ids": {OWNER: str(declared.key)}}
    group, name = names.dhcp_group(declared.name), f"dhcp_{declared.name.replace('-', '_')}"
    server, forged = server_address(declared.name, spec), f"eth.src == {router_port_mac(declared)}"
    acls: dict[str, tuple[int, str, str]] = {}
    if spec.dhcp:
        renewal = f"inport == @{name} && ip4.dst == {server} && udp.src == 68 && udp.dst == 67"
        acls["renewal"] = ALLOWED, "allow-related", renewal
        acls["reply"] = FORGED, "drop", f"{forged} && ip4.src == {server} && udp.src == 67 && udp.dst == 68"
    if uses_dhcpv6(spec):
        acls["reply6"] = FORGED, "drop", f"{forged} && ip6.src == fe80::/64 && udp.src == 547 && udp.dst == 546"
    yield NbRow("Port_Group", group, {"name": name, **owner}, declared.key)
    for kind, (priority, action, match) in acls.items():
        columns = {"direction": "from-lport", "priority": priority, "match": match, "action": action, **owner}
        uuid = row_uuid("ACL", f"{declared.key} DHCP {kind}")
        yield NbRow("ACL", uuid, columns, declared.key, Parent("Port_Group", group, "acls"))
