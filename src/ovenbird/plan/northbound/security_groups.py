"""Rows of a security group: a Port_Group with its ports, and ACLs for its rules.

Each port adds itself to its groups (`NbRow.listed`), and rules refer to other groups through the address sets that
ovn-northd generates. Adding or removing a workload therefore changes one row, regardless of the number of rules and
workloads. In all groups, allow rules have a higher priority than the drop rule, so a port in several groups gets the
traffic that any of them allows.

A group whose members are behind several routers also has a port group for each of them (`plan.objects.peers`).
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from ovenbird.model.objects.kinds import Declared, Key, SecurityGroup
from ovenbird.model.objects.security_groups import ICMP_TYPES, Rule, protocol_number
from ovenbird.plan.objects import names
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.peers import prefixes_of, spread_of
from ovenbird.plan.objects.rows import OWNER, NbRow, Parent, row_uuid

FORGED, ALLOWED, _DROPPED, _OTHERWISE = 3000, 1002, 1001, 1000
"""ACL priorities; the highest match wins. The last one is below the drop rule of any other group of the port."""
_MAX_ACL_NAME = 63
"""Maximum length of an ACL name."""
_ALLOW = "allow-related"
"""Also allows replies and related ICMP errors."""
_IN, _OUT = "to-lport", "from-lport"
LOG_RATE_PPS = 10
"""Limit on logged packets per rule and host, so that a packet flood does not flood the log."""
_DHCP = (
    "eth.bcast && ip4.dst == 255.255.255.255 && udp.src == 68 && udp.dst == 67",
    "eth.mcast && ip6.dst == ff02::1:2 && udp.src == 546 && udp.dst == 547",
)
"""Matches the DHCP requests that no router forwards. `plan.northbound.dhcp` allows renewals at a network's server.

ovn-northd itself allows DHCP replies, ARP, neighbor discovery, router advertisements and health checks.
"""
_HEALTH_CHECK = "eth.src == $svc_monitor_mac"
"""What ovn-northd lets pass as a health check. Real ones do not go through the ingress pipeline."""
FORGED_POLICY = 5000
"""The priority of the router policies that drop what could pass a security group unduly. It is above all others."""
_FAMILIES = (("ip4", False), ("ip6", True))
_PREDICATES = {"any": "ip", "tcp": "tcp", "udp": "udp", "icmp": "icmp", "icmpv4": "icmp4", "icmpv6": "icmp6"}
"""OVN's names for protocols. All others are matched by number."""


def security_group_rows(declared: Declared, spec: SecurityGroup, view: InventoryView) -> tuple[NbRow, ...]:
    """Return the port groups, their ACLs and their anchor."""
    group, name = names.port_group(declared.name), names.port_group_name(declared.name)
    owner, spread = {"external_ids": {OWNER: str(declared.key)}}, spread_of(declared.name, view)
    groups = {name: group}
    if spread.is_split:
        groups |= {spread.name_in(scope): names.scoped_group(declared.name, scope) for scope in sorted(spread.scopes)}
    rows = [NbRow("Port_Group", uuid, {"name": each, **owner}, declared.key) for each, uuid in groups.items()]
    rows += _anchor_rows(declared, name)
    rows += _meter_rows(declared, name) if spec.logs else ()
    for acl in _acls(declared.name, spec, view):
        row = _acl_row(declared.key, declared.name, _uuid(declared.name, acl), acl)
        rows.append(replace(row, parent=Parent("Port_Group", groups[acl.ports], "acls")) if acl.ports else row)
    return (*rows, *_entrance_rows(declared, view))


def port_groups_of(groups: Iterable[str], network: str, view: InventoryView) -> Iterator[Parent]:
    """Yield the port groups of a port that has these security groups."""
    for group in groups:
        yield Parent("Port_Group", names.port_group(group), "ports")
        if (spread := spread_of(group, view)).is_split:
            yield Parent("Port_Group", names.scoped_group(group, spread.networks[network]), "ports")


def _entrance_rows(declared: Declared, view: InventoryView) -> Iterator[NbRow]:
    """Yield the policies that drop packets from an external network that have the source address of a member."""
    for scope, router, port in (spread := spread_of(declared.name, view)).entrances:
        members = spread.name_in(scope)
        match = f'inport == "{port}" && (ip4.src == ${members}_ip4 || ip6.src == ${members}_ip6)'
        yield forged_policy(declared.key, router, port, match)


def forged_policy(owner: Key, router: str, identity: str, match: str) -> NbRow:
    """Return a policy of a logical router that drops what could pass a security group unduly."""
    columns = {"priority": FORGED_POLICY, "match": match, "action": "drop", "external_ids": {OWNER: str(owner)}}
    uuid = row_uuid("Logical_Router_Policy", f"{owner} forged {identity}")
    return NbRow("Logical_Router_Policy", uuid, columns, owner, Parent("Logical_Router", router, "policies"))


def inward_acl_row(owner: Key, group: str, match: str, rule: str, *, is_logged: bool) -> NbRow:
    """Return an ACL that another object adds to a group for one of the group's `in` rules."""
    acl = _Acl(_IN, ALLOWED, match, rule, is_logged)
    return _acl_row(owner, group, _uuid(f"{owner} {rule}", acl), acl)


def rules_by_acl(declared: Declared, spec: SecurityGroup, view: InventoryView) -> dict[str, str]:
    """Map the UUID of each ACL of a group to the label of its rule, e.g. "in 1" or "out dropped"."""
    return {_uuid(declared.name, acl): acl.rule for acl in _acls(declared.name, spec, view) if acl.rule}


def rules_by_match(group: str, spec: SecurityGroup, view: InventoryView) -> dict[str, str]:
    """Map the match of each ACL that allows traffic to the label of its rule."""
    return {acl.match: acl.rule for acl in _acls(group, spec, view) if acl.rule and acl.priority == ALLOWED}


def _anchor_rows(declared: Declared, name: str) -> tuple[NbRow, NbRow]:
    """Return an isolated switch with one unused member, so that the group's ACLs always apply to two datapaths.

    Only then does every host have them before it binds a port (docs/adr/0046-security-group-anchors.md).
    """
    columns = {"name": name, "external_ids": {OWNER: str(declared.key)}}
    switch, port = (row_uuid(table, str(declared.key)) for table in ("Logical_Switch", "Logical_Switch_Port"))
    member = frozenset((Parent("Port_Group", names.port_group(declared.name), "ports"),))
    parent = Parent("Logical_Switch", switch, "ports")
    return (
        NbRow("Logical_Switch", switch, columns, declared.key),
        NbRow("Logical_Switch_Port", port, columns, declared.key, parent, listed=member),
    )


class _Acl(NamedTuple):
    """An ACL before it is turned into a row."""

    direction: str
    priority: int
    match: str
    rule: str = ""
    """The label of its rule as shown to users; "" for a built-in ACL."""
    is_logged: bool = False
    ports: str = ""
    """The name of its port group, if that is not the whole security group."""


def _acl_row(owner: Key, group: str, uuid: str, acl: _Acl) -> NbRow:
    columns = {
        "direction": acl.direction,
        "priority": acl.priority,
        "match": acl.match,
        "action": "drop" if acl.priority in (_DROPPED, FORGED) else _ALLOW,
        **(_log_columns(group, acl.rule, names.port_group_name(group)) if acl.is_logged else {}),
        "external_ids": {OWNER: str(owner)},
    }
    return NbRow("ACL", uuid, columns, owner, Parent("Port_Group", names.port_group(group), "acls"))


def _uuid(group: str, acl: _Acl) -> str:
    # A logged ACL gets a different UUID, because an operator may have enabled logging by hand on the unlogged row.
    log = acl.rule if acl.is_logged else ""
    return row_uuid("ACL", " ".join(filter(None, (group, acl.direction, str(acl.priority), acl.match, log))))


def _log_columns(group: str, rule: str, meter: str) -> dict[str, Any]:
    """Return the columns that enable logging for a rule."""
    name = f"{group[: _MAX_ACL_NAME - len(rule) - 1]} {rule}"
    return {"log": True, "name": name, "severity": "info", "meter": meter}


def _meter_rows(declared: Declared, name: str) -> tuple[NbRow, NbRow]:
    """Return the meter that limits the logging rate."""
    owner, meter = {OWNER: str(declared.key)}, row_uuid("Meter", declared.name)
    band = {"action": "drop", "rate": LOG_RATE_PPS, "burst_size": LOG_RATE_PPS, "external_ids": owner}
    return (
        NbRow("Meter", meter, {"name": name, "unit": "pktps", "fair": True, "external_ids": owner}, declared.key),
        NbRow("Meter_Band", row_uuid("Meter_Band", declared.name), band, declared.key, Parent("Meter", meter, "bands")),
    )


def _acls(group: str, spec: SecurityGroup, view: InventoryView) -> list[_Acl]:
    """Return the ACLs of a group. If several rules have the same match, only the first gets an ACL."""
    found = {acl[:3]: acl for acl in reversed(list(_each_acl(group, spec, view)))}
    return list(reversed(found.values()))


def _each_acl(group: str, spec: SecurityGroup, view: InventoryView) -> Iterator[_Acl]:
    name = names.port_group_name(group)
    to_ports, from_ports = f"outport == @{name}", f"inport == @{name}"
    yield _Acl(_OUT, FORGED, _HEALTH_CHECK)
    yield _Acl(_IN, _DROPPED, f"{to_ports} && ip", "in dropped", spec.log_dropped)
    for number, rule in enumerate(spec.inward, 1):
        for ports, match in _allowed(group, rule, "src", view):
            yield _Acl(_IN, ALLOWED, f"outport == @{ports} && {match}", f"in {number}", rule.log, ports)
    if not spec.restricts_outward:
        # Allow explicitly, so that connection tracking recognizes the replies to outbound traffic.
        yield _Acl(_OUT, _OTHERWISE, f"{from_ports} && ip")
        return
    yield _Acl(_OUT, _DROPPED, f"{from_ports} && ip", "out dropped", spec.log_dropped)
    yield from (_Acl(_OUT, ALLOWED, f"{from_ports} && {match}") for match in _DHCP)
    for number, allowed in enumerate(spec.outward, 1):
        balanced = ((name, match) for match in _balanced_matches(allowed))
        for ports, match in (*_allowed(group, allowed, "dst", view), *balanced):
            yield _Acl(_OUT, ALLOWED, f"inport == @{ports} && {match}", f"out {number}", allowed.log, ports)


def _allowed(group: str, rule: Rule, side: str, view: InventoryView) -> Iterator[tuple[str, str]]:
    """Yield the port groups and matches of a rule. Each has one type of peer, which ovn-controller updates in place."""
    name, what = names.port_group_name(group), _protocol_match(rule)
    if not rule.peers and not rule.groups:
        yield name, what
    yield from ((name, match) for match in address_matches(rule, rule.peers, side))
    for peer in rule.groups:
        for family, is_ipv6 in _FAMILIES:
            for ports, addresses, prefixes in _peer_sets(group, peer, view, ipv6=is_ipv6):
                within = f" && {family}.{side} == {_set(prefixes)}" if prefixes else ""
                yield ports, f"{family}.{side} == ${addresses}_{family}{within} && {what}"


def _peer_sets(group: str, peer: str, view: InventoryView, *, ipv6: bool) -> Iterator[tuple[str, str, Sequence[str]]]:
    """Yield port groups of a group, each with a port group of its peer and the prefixes to which that is limited."""
    own, other = spread_of(group, view), spread_of(peer, view)
    whole = names.port_group_name(group), names.port_group_name(peer)
    prefixes = prefixes_of(peer, view, ipv6=ipv6) if len(own.scopes | other.scopes) > 1 else {}
    if all(prefixes.values()):
        yield *whole, ()
        return
    yield from ((own.name_in(scope), other.name_in(scope), ()) for scope in sorted(own.scopes & other.scopes))
    if unique := [prefix for prefix, is_unique in prefixes.items() if is_unique]:
        yield *whole, unique


def address_matches(rule: Rule, peers: Sequence[str], side: str) -> Iterator[str]:
    """Yield the matches of a rule's service with some addresses or prefixes, one for each IP version."""
    for family, is_ipv6 in _FAMILIES:
        if own := [peer for peer in peers if (":" in peer) == is_ipv6]:
            yield f"{family}.{side} == {_set(own)} && {_protocol_match(rule)}"


def _balanced_matches(rule: Rule) -> Iterator[str]:
    """Yield the matches of an `out` rule for established connections to a load balancer.

    After the first packet, OVN translates the destination before it evaluates ACLs, and keeps the original one in
    registers (ovn-northd(8), "Pre-stateful"). The IPv4 address is in reg1, or in reg4 in OVN 25.03, and the other
    register is zero. Both are accepted, so that the ACL stays valid while ovn-northd is upgraded.
    """
    if rule.protocol not in ("any", "tcp", "udp"):
        return
    what = f"ct_mark.natted == 1 && {_PREDICATES[rule.protocol]}"
    what += f" && {_ports_match(rule, 'reg2[0..15]')}" if rule.ports else ""
    if rule.ports and not rule.peers and not rule.groups:
        yield what
    if peers := [peer for peer in rule.peers if ":" not in peer]:
        yield f"{what} && ip4 && ((reg1 == {_set(peers)} && reg4 == 0) || (reg4 == {_set(peers)} && reg1 == 0))"
    if peers := [peer for peer in rule.peers if ":" in peer]:
        yield f"{what} && ip6 && xxreg1 == {_set(peers)}"


def _protocol_match(rule: Rule) -> str:
    """Return the match for a rule's protocol and its ports or ICMP types."""
    if rule.types:
        old, new = (_set([str(ICMP_TYPES[each][at]) for each in rule.types]) for at in (0, 1))
        ipv4, ipv6 = f"icmp4.type == {old}", f"icmp6.type == {new}"
        if "echo-reply" in rule.types:
            # With the userspace datapath, every ICMP fragment appears to have type 0, which is that of an echo reply.
            ipv4 = f"({ipv4} && !ip.is_frag)"
        return {"icmpv4": ipv4, "icmpv6": ipv6}.get(rule.protocol, f"({ipv4} || {ipv6})")
    if not rule.ports:
        return _PREDICATES.get(rule.protocol) or f"ip.proto == {protocol_number(rule.protocol)}"
    return _ports_match(rule, f"{rule.protocol}.dst")


def _ports_match(rule: Rule, field: str) -> str:
    ranges = [str(ports).split("-") for ports in rule.ports if isinstance(ports, str)]
    parts = [f"({field} >= {first} && {field} <= {last})" for first, last in ranges]
    if single := [str(port) for port in rule.ports if isinstance(port, int)]:
        parts.insert(0, f"{field} == {_set(single)}")
    return parts[0] if len(parts) == 1 else f"({' || '.join(parts)})"


def _set(values: Sequence[str]) -> str:
    return values[0] if len(values) == 1 else f"{{{', '.join(values)}}}"
