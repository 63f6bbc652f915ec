"""Rows for internal DNS: the records of ports, and the rules that keep OVN's DNS responder inside its network.

A switch with DNS records looks up every query to UDP port 53, from any port and to any address, and sends the response
back through that port. ovn-northd lets these responses pass at a priority above all `to-lport` ACLs, and recognizes
them by little more than source port 53 (ovn-northd(8), "DNS Lookup"). Neither can be configured, so:

- OVN's responses to queries that came through the router get a packet mark, and the router drops them. Dropping the
  queries instead would cut off real DNS servers in the network.
- Other packets from port 53 are dropped when they enter the switch, if they cannot be responses.
"""

from collections.abc import Iterator, Sequence
from ipaddress import ip_address
from typing import Any

from ovenbird.model.objects.kinds import Declared, Key, LoadBalancer, Network, Port
from ovenbird.plan.capabilities import Capabilities
from ovenbird.plan.objects import names
from ovenbird.plan.objects.dns_names import addresses_of, named_networks, names_in
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.reachability import groups_of
from ovenbird.plan.objects.rows import OWNER, NbRow, Parent, row_uuid

FIRST_CLIENT_PORT = 1024
"""Resolvers send their queries from this port or a higher one (RFC 5452)."""
NOT_A_RESPONSE = f"udp.src == 53 && (ct.trk || eth.mcast || udp.dst < {FIRST_CLIENT_PORT})"
"""Tracked replies never reach an ACL. Packets from a router or a VLAN are not tracked, so only their ports can tell."""
PACKET_MARK = 0x20
"""Avoids bit 0, which Open vSwitch uses for IPsec. DSCP is no alternative: OVN 23.03 ignores matches on it."""
_PRIORITY = 3000
"""Above Ovenbird's other ACLs and router policies."""


def record_rows(
    declared: Declared, spec: Port | LoadBalancer, domain: str | None, addresses: Sequence[str]
) -> Iterator[NbRow]:
    """Yield the DNS row of a workload or load balancer. Each has its own, so that adding one changes no other row."""
    if domain is None:
        return
    records = _records(f"{declared.name}.{domain}", addresses)
    yield NbRow(
        "DNS",
        row_uuid("DNS", declared.name if isinstance(spec, Port) else str(declared.key)),
        {"records": records, "external_ids": {OWNER: str(declared.key)}},
        declared.key,
        listed=frozenset((Parent("Logical_Switch", names.network_switch(spec.network), "dns_records"),)),
    )


def _records(name: str, addresses: Sequence[str]) -> dict[str, str]:
    return {name: " ".join(addresses)} | {ip_address(address).reverse_pointer: name for address in addresses}


def shared_record_rows(declared: Declared, spec: Network, inventory: InventoryView) -> Iterator[NbRow]:
    """Yield the row with all names behind a router, if this is the first of several networks there with a domain.

    Listing each port's own row on every switch would grow with the product of ports and networks. A switch with a
    localnet port does not get this row, because it also answers physical machines.
    """
    networks = named_networks(inventory, spec.router) if spec.router else []
    if not networks or networks[0].key != declared.key:
        return
    records: dict[str, str] = {}
    for name, (first, *others) in names_in(networks, inventory).items():
        # An older version may have accepted a name twice. It keeps its meaning in each of its own networks.
        if not others and (addresses := addresses_of(first, inventory)):
            records |= _records(name, addresses)
    virtual = (each.name for each in networks if isinstance(each.spec, Network) and each.spec.physnet is None)
    yield NbRow(
        "DNS",
        row_uuid("DNS", f"{declared.key} shared"),
        {"records": records, "external_ids": {OWNER: str(declared.key)}},
        declared.key,
        listed=frozenset(Parent("Logical_Switch", names.network_switch(name), "dns_records") for name in virtual),
    )


def filter_membership(spec: Port, network: Network) -> Iterator[Parent]:
    """Yield the port group that filters source port 53, if the port has security groups that it could bypass."""
    if network.domain and groups_of(spec, network):
        yield Parent("Port_Group", _filter_group(spec.network), "ports")


def responder_rows(
    declared: Declared, spec: Network, inventory: InventoryView, capabilities: Capabilities
) -> Iterator[NbRow]:
    """Yield the rules of a network with a domain."""
    if spec.domain is None:
        return
    # The ACL of a port group applies to the whole switch, but only while the group has a port on it.
    group = _filter_group(declared.name)
    columns = {"name": f"dns_{declared.name.replace('-', '_')}", "external_ids": {OWNER: str(declared.key)}}
    yield NbRow("Port_Group", group, columns, declared.key)
    acl = {"direction": "from-lport", "match": NOT_A_RESPONSE, "action": "drop"}
    yield _rule(declared, "ACL", acl, Parent("Port_Group", group, "acls"))
    if spec.router and inventory.get(Key("Router", spec.router)):
        yield from _router_rules(declared, spec.router, capabilities)


def _router_rules(declared: Declared, router: str, capabilities: Capabilities) -> Iterator[NbRow]:
    """Yield the rules that mark OVN's responses to routed queries, and drop them."""
    port, peer = names.router_port(router, declared.name), names.peer_port(declared.name, router)
    policies = Parent("Logical_Router", names.logical_router(router), "policies")
    drop = {
        "priority": _PRIORITY + 1,
        "match": f'inport == "{port}" && udp.src == 53 && pkt.mark == {PACKET_MARK}',
        "action": "drop",
    }
    yield _rule(declared, "Logical_Router_Policy", drop, policies)
    if capabilities.supports_qos_mark:
        response = {
            "direction": "to-lport",
            "match": f'inport == "{peer}" && outport == "{peer}" && udp.src == 53',
            "action": {"mark": PACKET_MARK},
        }
        switch = names.network_switch(declared.name)
        yield _rule(declared, "QoS", response, Parent("Logical_Switch", switch, "qos_rules"))
    else:
        # OVN turns the query into its response, which keeps the mark. Other queries keep it too, and so need
        # `host.tunnels.userspace_routes`, which cannot work with the tunnels of OVN 25.03: they have a local address.
        query = {
            "match": f'outport == "{port}" && udp.dst == 53',
            "action": "allow",
            "options": {"pkt_mark": str(PACKET_MARK)},
        }
        yield _rule(declared, "Logical_Router_Policy", query, policies)


def _filter_group(network: str) -> str:
    return row_uuid("Port_Group", f"Network/{network} DNS")


def _rule(declared: Declared, table: str, columns: dict[str, Any], parent: Parent) -> NbRow:
    return NbRow(
        table,
        row_uuid(table, f"{declared.key} DNS {columns['match']}"),
        {"priority": _PRIORITY, **columns, "external_ids": {OWNER: str(declared.key)}},
        declared.key,
        parent,
    )
