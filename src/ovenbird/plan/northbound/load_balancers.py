"""Rows of a load balancer.

An external one is in its router's Load_Balancer_Group. The group is attached to the router, whose active gateway
balances external traffic. It is also attached to the switches of all the router's networks, which balance their
workloads' traffic on the client's host (`router.py`, `network.py`).

An internal one is attached only to those switches. On the router, its address would be announced to the external
network and be reachable from there.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from ipaddress import ip_address, ip_network

from ovenbird.model.cluster import bracketed
from ovenbird.model.ipv6 import embed_ipv4
from ovenbird.model.objects.kinds import BalancedPort, Declared, Key, LoadBalancer, Network, Port, SecurityGroup
from ovenbird.model.objects.security_groups import Rule
from ovenbird.model.reports.load_balancers import Exclusion, Listener, TargetView
from ovenbird.plan.northbound.dns import record_rows
from ovenbird.plan.northbound.reply_routes import load_balancer_pins, target_address
from ovenbird.plan.northbound.security_groups import address_matches, inward_acl_row
from ovenbird.plan.northbound.view import NbView
from ovenbird.plan.objects import names
from ovenbird.plan.objects.index_terms import probe_sources, target_ports
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.load_balancers import own_addresses, router_of_balancer, router_to_target
from ovenbird.plan.objects.mtu import CompileContext
from ovenbird.plan.objects.rows import OWNER, Columns, NbRow, Parent, row_uuid
from ovenbird.plan.objects.virtual_ips import balancers_in_group, current_holder, groups_by_holder, peer_groups

_DROP_PRIORITY = 4000
"""Above Ovenbird's other router policies."""


def hairpin_rows(declared: Declared, inventory: InventoryView) -> Iterator[NbRow]:
    """Yield the ACLs for a target that connects to its own load balancer and is selected itself (hairpin).

    The switch replaces the source with the load balancer's address and sends the packet back to its port, so the `in`
    rules do not see the client's address. Each rule that allows the target's own address therefore gets an ACL for
    these packets. Only a packet that the switch itself turned around has `flags.loopback`, so other senders with that
    source do not match.

    The ACLs belong to the load balancer, so that groups without targets need no additional flows.
    """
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
            (own,) = address_matches(rule, addresses, "dst")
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


_AFFINITY_FIELDS = frozenset(("ip_src", "ip_dst"))
_AFFINITY_FIELDS6 = frozenset(("ipv6_src", "ipv6_dst"))
"""The selection fields for client affinity.

`options:affinity_timeout` also provides affinity, but with it OVN 23.03 loses the first packet of each client
(measured), and the learned state is lost in a failover.
"""


def router_and_listeners(
    declared: Declared, spec: LoadBalancer, inventory: InventoryView, announced: Mapping[str, str]
) -> tuple[str, tuple[Listener, ...]]:
    """Return the router of a load balancer's first target, and its listeners with the targets behind that router."""
    router = router_of_balancer(spec, inventory)
    address = declared.assigned.address
    if router is None or not address:
        return "", ()
    return router, tuple(
        Listener(socket=f"{bracketed(outside)}:{listener.port}", targets=backends)
        for outside in (address, spec.address6)
        for listener in spec.ports
        if outside and (backends := _backends(listener, spec, router, inventory, announced, ipv6=":" in outside))
    )


def load_balancer_rows(
    declared: Declared, spec: LoadBalancer, inventory: InventoryView, context: CompileContext
) -> tuple[NbRow, ...]:
    """Return the rows of a load balancer."""
    router, listeners = router_and_listeners(declared, spec, inventory, context.announced)
    if not listeners:
        return ()
    excluded = context.excluded.get(declared.name, frozenset()) if spec.health_check else frozenset()
    network = inventory.spec(Network, spec.network)
    group = None if network else Parent("Load_Balancer_Group", names.load_balancer_group(router), "load_balancer")
    switches = frozenset(
        Parent("Logical_Switch", names.network_switch(attached.name), "load_balancer")
        for attached in (inventory.networks_of(router) if network else ())
    )
    rows: list[NbRow] = []
    for part in _parts(declared.name, listeners, excluded):
        # A load balancer that becomes internal needs a new row, because nothing else removes it from the group.
        identity = f"{part.name} internal" if network and part.is_attached else part.name
        columns = _columns(declared, spec, part, inventory)
        row = NbRow("Load_Balancer", row_uuid("Load_Balancer", identity), columns, declared.key)
        rows.append(replace(row, parent=group, listed=switches) if part.is_attached else row)
        rows += _health_checks(declared, spec, row.uuid, part)
    if network:
        rows += record_rows(declared, spec, network.domain, own_addresses(declared))
        rows += _unbalanced_drops(declared, router)
    return (*rows, *load_balancer_pins(declared, spec, inventory), *hairpin_rows(declared, inventory))


def _unbalanced_drops(declared: Declared, router: str) -> Iterator[NbRow]:
    """Yield the policies that drop packets for an internal address that no switch has translated.

    They come from outside or are for no listener. The router would resolve the address to its own MAC address.
    """
    for address in own_addresses(declared):
        family = "ip6" if ":" in address else "ip4"
        columns = {
            "priority": _DROP_PRIORITY,
            "match": f"{family}.dst == {address}",
            "action": "drop",
            "external_ids": {OWNER: str(declared.key)},
        }
        uuid = row_uuid("Logical_Router_Policy", f"{declared.key} unbalanced {family}")
        parent = Parent("Logical_Router", names.logical_router(router), "policies")
        yield NbRow("Logical_Router_Policy", uuid, columns, declared.key, parent)


@dataclass(frozen=True, slots=True)
class _Part:
    """The listeners of one Load_Balancer row."""

    name: str
    listeners: Sequence[Listener]
    unmapped: frozenset[str] = frozenset()
    """The addresses of the targets to omit from `ip_port_mappings`, which then get no new connections."""
    is_attached: bool = True


def _parts(name: str, listeners: Sequence[Listener], excluded: frozenset[Exclusion]) -> Iterator[_Part]:
    """Yield the Load_Balancer rows that are needed. There is only one unless targets are excluded.

    An excluded target stays in `vips`, because the flows that translate its replies depend on that. It only loses its
    mapping, which applies to a whole row. A listener that must keep the target therefore gets a row of its own.

    The last row is attached to nothing. It keeps the health checks of the excluded targets running, so that a target
    returns with a current result.
    """
    avoided = {
        listener.socket: tuple(target for target in listener.targets if (listener.socket, target.socket) in excluded)
        for listener in listeners
    }
    unmapped = frozenset(target.address for targets in avoided.values() for target in targets)
    common, separate = [], []
    for listener in listeners:
        own = frozenset(target.address for target in avoided[listener.socket])
        if own == unmapped.intersection(target.address for target in listener.targets):
            common.append(listener)
        else:
            separate.append(_Part(f"{name}_{listener.socket}", (listener,), own))
    yield _Part(name, common, unmapped)
    yield from separate
    if unmapped:
        probed = [Listener(socket=socket, targets=targets) for socket, targets in avoided.items() if targets]
        yield _Part(_excluded_name(name), probed, is_attached=False)


def _excluded_name(balancer: str) -> str:
    return f"{balancer}_excluded"


def excluded_in(nb: NbView, balancer: str) -> frozenset[Exclusion]:
    """Return the targets of a load balancer that are excluded in NB."""
    row = nb.row("Load_Balancer", row_uuid("Load_Balancer", _excluded_name(balancer)))
    vips = row.columns["vips"] if row else {}
    return frozenset((listener, target) for listener, targets in vips.items() for target in targets.split(","))


def _columns(declared: Declared, spec: LoadBalancer, part: _Part, inventory: InventoryView) -> Columns:
    vips = {listener.socket: ",".join(target.socket for target in listener.targets) for listener in part.listeners}
    # A UDP client that keeps sending never notices that its target was removed, so its conntrack entry must be flushed.
    # A TCP connection may finish on its original target.
    flushes = spec.protocol == "udp" and part.is_attached
    return {
        "name": part.name,
        "vips": vips,
        "protocol": spec.protocol,
        "selection_fields": _selection_fields(spec),
        "options": {"ct_flush": "true"} if flushes else {},
        "ip_port_mappings": _ip_port_mappings(declared, part, inventory) if spec.health_check else {},
        "external_ids": {OWNER: str(declared.key)},
    }


def _selection_fields(spec: LoadBalancer) -> frozenset[str]:
    if spec.affinity != "client":
        return frozenset()
    return _AFFINITY_FIELDS | _AFFINITY_FIELDS6 if spec.address6 else _AFFINITY_FIELDS


def _health_checks(declared: Declared, spec: LoadBalancer, parent: str, part: _Part) -> list[NbRow]:
    """Return a health check row for each address and port."""
    check = spec.health_check
    if check is None:
        return []
    options = {
        "interval": str(check.interval_s),
        "timeout": str(check.timeout_s),
        "failure_count": str(check.failures),
        "success_count": str(check.successes),
    }
    return [
        NbRow(
            "Load_Balancer_Health_Check",
            row_uuid("Load_Balancer_Health_Check", f"{part.name} {listener.socket}"),
            {"vip": listener.socket, "options": options, "external_ids": {OWNER: str(declared.key)}},
            declared.key,
            Parent("Load_Balancer", parent, "health_check"),
        )
        for listener in part.listeners
    ]


def _ip_port_mappings(declared: Declared, part: _Part, inventory: InventoryView) -> dict[str, str]:
    """Map each target's address to its logical port and the health check source address.

    ovn-controller cannot send a probe to a virtual port, so the port of its holder is used. Without a holder, the
    virtual port is unbound, and the target is marked offline like that of a stopped guest.
    """
    sources, found = probe_sources(declared), {}
    for target in (target for listener in part.listeners for target in listener.targets):
        port = inventory.spec(Port, target.port)
        network = inventory.spec(Network, port.network) if port else None
        if port and network and target.address not in part.unmapped and (source := sources.get(port.network)):
            source = embed_ipv4(network.cidr6, source) if network.cidr6 and ":" in target.address else source
            found[bracketed(target.address)] = f"{target.served_by}:{bracketed(source)}"
    return found


def _backends(
    listener: BalancedPort,
    balancer: LoadBalancer,
    router: str,
    inventory: InventoryView,
    announced: Mapping[str, str],
    *,
    ipv6: bool,
) -> tuple[TargetView, ...]:
    """Return the targets in declaration order."""
    found = []
    for target in listener.targets:
        port = inventory.get(Key("Port", target.port))
        address = target_address(port, inventory, ipv6=ipv6) if port else ""
        if address and router_to_target(balancer, target.port, inventory) == router:
            spec, number = inventory.spec(Port, target.port), target.target_port or listener.port
            holder = current_holder(target.port, spec, announced) if spec and spec.holders else None
            found.append(TargetView(port=target.port, address=address, number=number, holder=holder))
    return tuple(found)
