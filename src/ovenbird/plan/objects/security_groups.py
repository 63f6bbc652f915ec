"""Compares what security group rules allow, regardless of how they are ordered, split or merged. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from ipaddress import ip_network
from typing import NamedTuple

from ovenbird.model.objects.kinds import SecurityGroup
from ovenbird.model.objects.protocols import protocol_number
from ovenbird.model.objects.security_groups import ICMP_TYPES, InRule, OutRule, Rule
from ovenbird.plan.objects.inventory import InventoryView

Span = tuple[int, int]
"""A half-open range. Services and addresses are each numbered consecutively, so that rules are sets of spans."""

_PER_PROTOCOL = 65535
"""Number of services in one protocol: its ports from 1, or its ICMP types from 0."""
_FIRST_IPV6 = 1 << 32
_ANY_ADDRESS = ((0, _FIRST_IPV6 + (1 << 128)),)
_MAX_PAIRS = 10_000
"""Comparing this many pairs of rules takes 0.05 s, during which the agent is blocked."""
ANY_PREFIXES = ("0.0.0.0/0", "::/0")


class Permissions(NamedTuple):
    """The rules that apply to a port. An unrestricted direction has one rule that allows everything."""

    inward: tuple[Rule, ...]
    outward: tuple[Rule, ...]


def permissions_of(groups: Iterable[str], view: InventoryView) -> Permissions:
    """Return what a port with these groups may receive and send."""
    specs = [spec for name in groups if (spec := view.spec(SecurityGroup, name))]
    inward = tuple(rule for spec in specs for rule in spec.inward)
    outward = tuple(rule for spec in specs for rule in spec.outward)
    return Permissions(
        inward if specs else (InRule(),), outward if any(spec.restricts_outward for spec in specs) else (OutRule(),)
    )


class _Match(NamedTuple):
    services: Sequence[Span]
    addresses: Sequence[Span]
    groups: Sequence[str]


def exceeding(
    rules: Iterable[Rule], allowed: Sequence[Rule], prefixes_of: Callable[[str], Iterable[str]] = lambda _: ANY_PREFIXES
) -> list[Rule]:
    """Return the rules that allow something that the rules in `allowed` together do not.

    `prefixes_of` returns prefixes that contain the addresses of a group's ports.
    """
    known = set(allowed)
    changed = [rule for rule in dict.fromkeys(rules) if rule not in known]
    matches = [_match(rule) for rule in known] if changed else []
    return [rule for rule in changed if not _is_covered(_match(rule), matches, prefixes_of)]


def _is_covered(wanted: _Match, allowed: Sequence[_Match], prefixes_of: Callable[[str], Iterable[str]]) -> bool:
    for start, end in wanted.services:
        near = [(span, each) for each in allowed for span in each.services if span[0] < end and start < span[1]]
        # Fewer rules apply only where one of them ends, so it is enough to test those services.
        for service in {start, *(span[1] for span, _ in near if span[1] < end)}:
            applying = [each for span, each in near if span[0] <= service < span[1]]
            addresses = sorted(span for each in applying for span in each.addresses)
            if not applying or not _contains(addresses, wanted.addresses):
                return False
            if _contains(addresses, _ANY_ADDRESS):
                continue  # `prefixes_of` may have to read every port of a group
            unnamed = set(wanted.groups).difference(*(each.groups for each in applying))
            if not all(_contains(addresses, map(_addresses, prefixes_of(group))) for group in unnamed):
                return False
    return True


def _contains(ordered: Sequence[Span], wanted: Iterable[Span]) -> bool:
    for start, end in wanted:
        reached = start
        for low, high in ordered:
            if low <= reached < high:
                reached = high
        if reached < end:
            return False
    return True


def _match(rule: Rule) -> _Match:
    addresses = [_addresses(peer) for peer in rule.peers] if rule.peers or rule.groups else _ANY_ADDRESS
    return _Match(_services(rule), addresses, rule.groups)


def _addresses(prefix: str) -> Span:
    network = ip_network(prefix)
    start = int(network.network_address) + (_FIRST_IPV6 if network.version == 6 else 0)
    return start, start + network.num_addresses


def _services(rule: Rule) -> list[Span]:
    if rule.protocol == "any":
        return [(0, 256 * _PER_PROTOCOL)]
    found = []
    for protocol in ("icmpv4", "icmpv6") if rule.protocol == "icmp" else (rule.protocol,):
        ports = [(int(ends[0]) - 1, int(ends[-1])) for each in rule.ports for ends in (str(each).split("-"),)]
        types = [(number, number + 1) for each in rule.types for number in (ICMP_TYPES[each][protocol == "icmpv6"],)]
        first = protocol_number(protocol) * _PER_PROTOCOL
        found += [(first + start, first + end) for start, end in ports or types or [(0, _PER_PROTOCOL)]]
    return found


def predecessors(before: Sequence[Rule], after: Sequence[Rule]) -> dict[Rule, Sequence[Rule]]:
    """Map each new rule to the rules that may have been edited into it.

    Rules have no identity, and positions shift. A rule that is gone counts if neither of the two has a closer match. If
    there are too many pairs to compare, every rule that is gone counts.
    """
    old, new = set(before), set(after)
    gone, added = [each for each in before if each not in new], [each for each in after if each not in old]
    if len(gone) * len(added) > _MAX_PAIRS:
        return dict.fromkeys(added, gone)
    table = [[_likeness(each, rule) for each in gone] for rule in added]
    closest = [max(column) for column in zip(*table, strict=True)]
    return {
        rule: [each for each, score, best in zip(gone, row, closest, strict=True) if 0 < score == best == top]
        for rule, row in zip(added, table, strict=True)
        for top in (max(row, default=0),)
    }


def _likeness(one: Rule, other: Rule) -> int:
    """Return 0 for unrelated rules, and more for each of the protocol, the ports and the peers that they share."""
    shares_ports = _overlap((*one.ports, *one.types), (*other.ports, *other.types))
    shares_peers = _overlap((*one.peers, *one.groups), (*other.peers, *other.groups))
    if one.protocol == other.protocol:
        return 2 + shares_ports + shares_peers
    return int("any" in (one.protocol, other.protocol) or (shares_ports and bool(one.ports)))


def _overlap(one: Sequence[object], other: Sequence[object]) -> bool:
    return one == other or not set(one).isdisjoint(other)


def rule_phrase(rule: Rule) -> str:
    """Describe a rule without leaving anything implied, e.g. "tcp 22 from any address"."""
    protocol = f"protocol {rule.protocol}" if rule.protocol.isdigit() else rule.protocol
    which = ",".join(map(str, rule.ports or rule.types))
    what = "everything" if protocol == "any" else f"{protocol} {which}" if which else f"all {protocol}"
    peers = ",".join((*rule.peers, *(f"SecurityGroup/{name}" for name in rule.groups)))
    return f"{what} {'from' if isinstance(rule, InRule) else 'to'} {peers or 'any address'}"
