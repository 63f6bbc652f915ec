"""Rows of a security group: a Port_Group with its ports, and ACLs for its rules.

Each port adds itself to its groups (`NbRow.listed`), and rules refer to other groups through the address sets that
ovn-northd generates. Adding or removing a workload therefore changes one row, regardless of the number of rules and
workloads. In all groups, allow rules have a higher priority than the drop rule, so a port in several groups gets the
traffic that any of them allows.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from ovenbird.model.objects.kinds import Declared, Key, SecurityGroup
from ovenbird.model.objects.security_groups import ICMP_TYPES, Rule, protocol_number
from ovenbird.plan.objects import names
from ovenbird.plan.objects.rows import OWNER, NbRow, Parent, row_uuid

_ALLOWED, _DROPPED, _OTHERWISE = 1002, 1001, 1000
"""ACL priorities; the highest match wins. The last one is below the drop rule of any other group of the port."""
_MAX_ACL_NAME = 63
"""Maximum length of an ACL name."""
_ALLOW = "allow-related"
"""Also allows replies and related ICMP errors."""
_IN, _OUT = "to-lport", "from-lport"
LOG_RATE_PPS = 10
"""Limit on logged packets per rule and host, so that a packet flood does not flood the log."""
_DHCP = ("udp.src == 68 && udp.dst == 67", "ip6.dst == ff02::1:2 && udp.src == 546 && udp.dst == 547")
"""Matches DHCP requests. ovn-northd itself allows DHCP replies, ARP, neighbor discovery and router advertisements."""
_PREDICATES = {"any": "ip", "tcp": "tcp", "udp": "udp", "icmp": "icmp", "icmpv4": "icmp4", "icmpv6": "icmp6"}
"""OVN's names for protocols. All others are matched by number."""


def security_group_rows(declared: Declared, spec: SecurityGroup) -> tuple[NbRow, ...]:
    """Return the port group, its ACLs and its anchor."""
    group, name = names.port_group(declared.name), names.port_group_name(declared.name)
    owner = {OWNER: str(declared.key)}
    return (
        NbRow("Port_Group", group, {"name": name, "external_ids": owner}, declared.key),
        *_anchor_rows(declared, name),
        *(_meter_rows(declared, name) if spec.logs else ()),
        *(_acl_row(declared.key, declared.name, _uuid(declared.name, acl), acl) for acl in _acls(spec, name)),
    )


def inward_acl_row(owner: Key, group: str, match: str, rule: str, *, is_logged: bool) -> NbRow:
    """Return an ACL that another object adds to a group for one of the group's `in` rules."""
    acl = _Acl(_IN, _ALLOWED, match, rule, is_logged)
    return _acl_row(owner, group, _uuid(f"{owner} {rule}", acl), acl)


def rules_by_acl(declared: Declared, spec: SecurityGroup) -> dict[str, str]:
    """Map the UUID of each ACL of a group to the label of its rule, e.g. "in 1" or "out dropped"."""
    acls = _acls(spec, names.port_group_name(declared.name))
    return {_uuid(declared.name, acl): acl.rule for acl in acls if acl.rule}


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


def _acl_row(owner: Key, group: str, uuid: str, acl: _Acl) -> NbRow:
    columns = {
        "direction": acl.direction,
        "priority": acl.priority,
        "match": acl.match,
        "action": "drop" if acl.priority == _DROPPED else _ALLOW,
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


def _acls(spec: SecurityGroup, name: str) -> list[_Acl]:
    """Return the ACLs of a group. If several rules have the same match, only the first gets an ACL."""
    found = {acl[:3]: acl for acl in reversed(list(_each_acl(spec, name)))}
    return list(reversed(found.values()))


def _each_acl(spec: SecurityGroup, name: str) -> Iterator[_Acl]:
    to_ports, from_ports = f"outport == @{name}", f"inport == @{name}"
    yield _Acl(_IN, _DROPPED, f"{to_ports} && ip", "in dropped", spec.log_dropped)
    for number, rule in enumerate(spec.inward, 1):
        for match in matches((rule,), "src"):
            yield _Acl(_IN, _ALLOWED, f"{to_ports} && {match}", f"in {number}", rule.log)
    if not spec.restricts_outward:
        # Allow explicitly, so that connection tracking recognizes the replies to outbound traffic.
        yield _Acl(_OUT, _OTHERWISE, f"{from_ports} && ip")
        return
    yield _Acl(_OUT, _DROPPED, f"{from_ports} && ip", "out dropped", spec.log_dropped)
    yield from (_Acl(_OUT, _ALLOWED, f"{from_ports} && {match}") for match in _DHCP)
    for number, allowed in enumerate(spec.outward, 1):
        for match in (*matches((allowed,), "dst"), *_balanced_matches(allowed)):
            yield _Acl(_OUT, _ALLOWED, f"{from_ports} && {match}", f"out {number}", allowed.log)


def matches(rules: Iterable[Rule], side: str) -> Iterator[str]:
    """Yield the matches of rules, one per type of peer, because ovn-controller updates simple matches in place."""
    for rule in rules:
        what = _protocol_match(rule)
        if not rule.peers and not rule.groups:
            yield what
        for family, is_ipv6 in (("ip4", False), ("ip6", True)):
            if peers := [peer for peer in rule.peers if (":" in peer) == is_ipv6]:
                yield f"{family}.{side} == {_set(peers)} && {what}"
            for group in rule.groups:
                yield f"{family}.{side} == ${names.port_group_name(group)}_{family} && {what}"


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
