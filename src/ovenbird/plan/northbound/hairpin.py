"""ACLs for a target that connects to its own load balancer and is selected itself (hairpin).

The switch replaces the source with the load balancer's address and sends the packet back to its port, so the `in` rules
do not see the client's address. Each rule that allows the target's own address therefore gets an ACL for these packets.
Only a packet that the switch itself turned around has `flags.loopback`, so other senders with that source do not match.

The ACLs belong to the load balancer, so that groups without targets need no additional flows.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from ipaddress import ip_address, ip_network

from ovenbird.model.objects.kinds import Declared, Key, LoadBalancer, Network, Port, SecurityGroup
from ovenbird.model.objects.security_groups import Rule
from ovenbird.plan.northbound.reply_routes import target_address
from ovenbird.plan.northbound.security_groups import inward_acl_row, matches
from ovenbird.plan.objects import names
from ovenbird.plan.objects.index_terms import target_ports
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.rows import NbRow
from ovenbird.plan.objects.virtual_ips import balancers_in_group, groups_by_holder, peer_groups


def hairpin_rows(declared: Declared, inventory: InventoryView) -> Iterator[NbRow]:
    """Yield the hairpin ACLs of a load balancer."""
    return (row for _, _, row in _acls(declared, inventory))


def hairpin_rules_by_acl(group: Key, inventory: InventoryView) -> dict[str, str]:
    """Map the UUID of each hairpin ACL in a group to the label of its rule."""
    balancers = filter(None, map(inventory.get, balancers_in_group(group, inventory)))
    return {row.uuid: label for each in balancers for name, label, row in _acls(each, inventory) if name == group.name}


def _acls(declared: Declared, inventory: InventoryView) -> Iterator[tuple[str, str, NbRow]]:
    """Yield the group, the label of the rule, and the row of each ACL."""
    spec = declared.spec
    assert isinstance(spec, LoadBalancer)
    for family, source in (("ip4", declared.assigned.address), ("ip6", spec.address6)):
        allowed = _allowed_targets(spec, inventory, ipv6=family == "ip6") if source else {}
        for (group, label, rule), addresses in allowed.items():
            (own,) = matches((rule.model_copy(update={"peers": tuple(addresses), "groups": ()}),), "dst")
            match = f"outport == @{names.port_group_name(group)} && flags.loopback && {family}.src == {source} && {own}"
            yield group, label, inward_acl_row(declared.key, group, match, label, is_logged=rule.log)


def _allowed_targets(
    spec: LoadBalancer, inventory: InventoryView, *, ipv6: bool
) -> dict[tuple[str, str, Rule], list[str]]:
    """Map (group, label, rule) to the addresses of the targets that the rule both filters and names as a source."""
    found = defaultdict[tuple[str, str, Rule], list[str]](list)
    for name in target_ports(spec):
        target, port = inventory.get(Key("Port", name)), inventory.spec(Port, name)
        network = inventory.spec(Network, port.network) if port else None
        if not (target and port and network and (address := target_address(target, inventory, ipv6=ipv6))):
            continue
        member_of = peer_groups(port, network, inventory)
        filtering = groups_by_holder(port, network, inventory).values() if port.holders else (member_of,)
        for group in sorted({group for groups in filtering for group in groups}):
            rules = inventory.spec(SecurityGroup, group)
            for number, rule in enumerate(rules.inward if rules else (), 1):
                if rule.protocol in ("any", spec.protocol) and _names_source(rule, address, member_of):
                    found[group, f"in {number}", rule].append(address)
    return found


def _names_source(rule: Rule, address: str, member_of: tuple[str, ...]) -> bool:
    return any(group in member_of for group in rule.groups) or any(
        ip_address(address) in ip_network(peer) for peer in rule.peers
    )
