"""Rows of a security group: a Port_Group with its ports, and ACLs for its rules.

Each port adds itself to its groups (`NbRow.listed`), and rules refer to other groups through the address sets that
ovn-northd generates. Adding or removing a workload therefore changes one row, regardless of the number of rules and
workloads. In all groups, allow rules have a higher priority than the drop rule, so a port in several groups gets the
traffic that any of them allows.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from ovenbird.model.objects import Declared, SecurityGroup
from ovenbird.model.protocols import protocol_number
from ovenbird.model.security_group import ICMP_TYPES, Rule
from ovenbird.plan.declared import names
from ovenbird.plan.declared.rows import OWNER, NbRow, Parent, row_uuid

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
    """Return the port group and its ACLs."""
    group, name = names.port_group(declared.name), names.port_group_name(declared.name)
    owner = {OWNER: str(declared.key)}
    return (
        NbRow("Port_Group", group, {"name": name, "external_ids": owner}, declared.key),
        *(_meter_rows(declared, name) if spec.logs else ()),
        *(
            NbRow(
                "ACL",
                _uuid(declared.name, acl),
                {
                    "direction": acl.direction,
                    "priority": acl.priority,
                    "match": acl.match,
                    "action": "drop" if acl.priority == _DROPPED else _ALLOW,
                    **(_log_columns(declared.name, acl.rule, name) if acl.is_logged else {}),
                    "external_ids": owner,
                },
                declared.key,
                Parent("Port_Group", group, "acls"),
            )
            for acl in _acls(spec, name)
        ),
    )


def rules_by_acl(declared: Declared, spec: SecurityGroup) -> dict[str, str]:
    """Map the UUID of each ACL of a group to the label of its rule, e.g. "in 1" or "out dropped"."""
    acls = _acls(spec, names.port_group_name(declared.name))
    return {_uuid(declared.name, acl): acl.rule for acl in acls if acl.rule}


class _Acl(NamedTuple):
    """An ACL before it is turned into a row."""

    direction: str
    priority: int
    match: str
    rule: str = ""
    """The label of its rule as shown to users; "" for a built-in ACL."""
    is_logged: bool = False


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
        for match in matches((allowed,), "dst"):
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
    field = f"{rule.protocol}.dst"
    ranges = [str(ports).split("-") for ports in rule.ports if isinstance(ports, str)]
    parts = [f"({field} >= {first} && {field} <= {last})" for first, last in ranges]
    if single := [str(port) for port in rule.ports if isinstance(port, int)]:
        parts.insert(0, f"{field} == {_set(single)}")
    return parts[0] if len(parts) == 1 else f"({' || '.join(parts)})"


def _set(values: Sequence[str]) -> str:
    return values[0] if len(values) == 1 else f"{{{', '.join(values)}}}"
