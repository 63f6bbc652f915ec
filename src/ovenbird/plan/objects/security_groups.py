"""What security groups allow, and which changes widen it. Pure."""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache
from heapq import nlargest
from ipaddress import IPv6Address
from operator import itemgetter
from typing import NamedTuple

from ovenbird.model.addresses import parse_address
from ovenbird.model.objects.kinds import Declared, FloatingIP, Key, LoadBalancer, Network, Port, Router, SecurityGroup
from ovenbird.model.objects.security_groups import ICMP_TYPES, InRule, OutRule, Rule, protocol_number
from ovenbird.model.problems import first_few
from ovenbird.plan.objects.change import Change, Widening
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.reachability import groups_of

Span = tuple[int, int]
"""A half-open range. Services and addresses are each numbered consecutively, so that rules are sets of spans."""

_PER_PROTOCOL = 65535
"""Number of services in one protocol: its ports from 1, or its ICMP types from 0."""
_FIRST_IPV6 = 1 << 32
_ANY_ADDRESS = ((0, _FIRST_IPV6 + (1 << 128)),)
_MAX_PAIRS = 10_000
"""Comparing this many pairs of rules takes 0.05 s, during which the agent is blocked."""
_MAX_PEERS = 10
"""Of more addresses, a message names only the widest prefixes."""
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
    coverage = _Coverage(map(_match, known if changed else ()))
    return [rule for rule in changed if not coverage.includes(_match(rule), prefixes_of)]


class _Peers(NamedTuple):
    addresses: Sequence[Span]
    """Ascending, and neither overlapping nor adjacent."""
    groups: frozenset[str]


class _Coverage:
    """What some rules allow together. A query reads only those for its services, and bisects their addresses."""

    def __init__(self, matches: Iterable[_Match]) -> None:
        by_span = defaultdict[Span, list[_Match]](list)
        for match in matches:
            for span in match.services:
                by_span[span].append(match)
        # A rule with many ports has the same peers for each of them.
        known: dict[tuple[int, ...], _Peers] = {}
        self._peers: dict[Span, _Peers] = {}
        for span, alike in by_span.items():
            if (key := tuple(map(id, alike))) not in known:
                addresses = _merged(each for match in alike for each in match.addresses)
                known[key] = _Peers(addresses, frozenset(group for match in alike for group in match.groups))
            self._peers[span] = known[key]
        self._ranges = [span for span in by_span if span[1] - span[0] > 1]

    def includes(self, wanted: _Match, prefixes_of: Callable[[str], Iterable[str]]) -> bool:
        """Return whether a rule allows nothing more."""
        for start, end in wanted.services:
            service = start
            while service < end:
                spans = [span for span in self._ranges if span[0] <= service < span[1]]
                spans += self._peers.keys() & {(service, service + 1)}
                if not spans or not _are_covered(wanted, [self._peers[span] for span in spans], prefixes_of):
                    return False
                service = min(span[1] for span in spans)  # fewer rules apply only where one of them ends
        return True


def _are_covered(wanted: _Match, allowed: Sequence[_Peers], prefixes_of: Callable[[str], Iterable[str]]) -> bool:
    if not _contain(allowed, wanted.addresses):
        return False
    if _contain(allowed, _ANY_ADDRESS):
        return True  # `prefixes_of` may have to read every port of a group
    unnamed = set(wanted.groups).difference(*(each.groups for each in allowed))
    return all(_contain(allowed, map(_addresses, prefixes_of(group))) for group in unnamed)


def _merged(spans: Iterable[Span]) -> list[Span]:
    merged: list[Span] = []
    for start, end in sorted(spans):
        if merged and start <= merged[-1][1]:
            merged[-1] = merged[-1][0], max(merged[-1][1], end)
        else:
            merged.append((start, end))
    return merged


def _contain(allowed: Sequence[_Peers], wanted: Iterable[Span]) -> bool:
    for start, end in wanted:
        reached = start
        while reached < end:
            before = reached
            for addresses, _ in allowed:
                if at := bisect_right(addresses, reached, key=itemgetter(0)):
                    reached = max(reached, addresses[at - 1][1])
            if reached == before:
                return False
    return True


def _match(rule: Rule) -> _Match:
    addresses = [_addresses(peer) for peer in rule.peers] if rule.peers or rule.groups else _ANY_ADDRESS
    return _Match(_services(rule), addresses, rule.groups)


def _addresses(prefix: str) -> Span:
    address, _, length = prefix.partition("/")
    bits, start = (128, _FIRST_IPV6 + int(IPv6Address(address))) if ":" in address else (32, parse_address(address))
    return start, start + (1 << bits - int(length or bits))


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
    shown, more = rule.peers, ""
    if len(shown) > _MAX_PEERS:
        shown, more = tuple(nlargest(_MAX_PEERS, shown, key=_size)), f" and {len(shown) - _MAX_PEERS} more"
    peers = ",".join((*shown, *(f"SecurityGroup/{name}" for name in rule.groups)))
    return f"{what} {'from' if isinstance(rule, InRule) else 'to'} {peers or 'any address'}{more}"


def _size(prefix: str) -> int:
    start, end = _addresses(prefix)
    return end - start


def _added(rule: Rule, before: Rule) -> Rule | None:
    """Return the part of a rule with a long list that is new, if nothing but that list has changed."""
    if len(rule.peers) <= _MAX_PEERS or not before.peers or rule.model_copy(update={"peers": before.peers}) != before:
        return None
    known = set(before.peers)
    return rule.model_copy(update={"peers": tuple(peer for peer in rule.peers if peer not in known), "groups": ()})


_Groups = tuple[str, ...]


def widenings(changes: Iterable[Change], before: InventoryView, after: InventoryView) -> tuple[Widening, ...]:
    """Return how the changes, which turn one state into the other, widen access.

    New groups and new ports take nothing away from an existing protection, so they are not reported. Objects with the
    same change share one entry, and rules are compared once for each combination of groups.
    """
    comparison = _Comparison(before, after)
    found: dict[str, list[Key]] = {}
    for change in changes:
        if change.new and (change.action == "update" or change.key.kind in ("FloatingIP", "LoadBalancer")):
            for message in comparison.messages(change.old, change.new):
                found.setdefault(message, []).append(change.key)
    return tuple(Widening(objects=tuple(keys), message=message) for message, keys in found.items())


class _Comparison:
    """Compares the objects of two states."""

    def __init__(self, before: InventoryView, after: InventoryView) -> None:
        self._before, self._after = before, after
        self._regrouped = cache(lambda old, new: tuple(self._groups(old, new)))
        self._prefixes = cache(self._prefixes_of)
        self._trusting = cache(lambda name: sorted(after.groups_with_peer(name)))

    def messages(self, old: Declared | None, new: Declared) -> Iterator[str]:
        """Yield each way in which the change of one object widens access."""
        match (old.spec if old else None, new.spec):
            case (Port() as was, Port() as port) if not port.holders:
                yield from self._port(was, port)
            case (SecurityGroup() as was, SecurityGroup() as group):
                yield from self._rules("receive", was.inward, group.inward)
                yield from self._outward(new.key, was, group)
            case (Network() as was, Network() as network):
                changed = self._regrouped(was.security_groups, network.security_groups)
                yield from (f"each port without groups of its own {message}" for message in changed)
                if network.router not in (None, was.router):
                    yield f"becomes reachable through Router/{network.router}"
            case (Router() as was, Router() as router):
                known = {each.network for each in was.externals}
                added = (each.network for each in router.externals if each.network not in known)
                yield from (f"connects its networks to ExternalNetwork/{name}" for name in added)
            case (was, FloatingIP() | LoadBalancer() as inbound) if not self._after.spec(Network, inbound.network):
                forwarded = _forwarded(inbound) - _forwarded(was)
                targets = sorted({Key("Port", port) for port, *_ in forwarded})
                if ports := [port for port in targets if self._before.get(port) and self._is_unprotected(port.name)]:
                    yield f"exposes {first_few(ports)} to ExternalNetwork/{inbound.network} without security groups"

    def _rules(self, verb: str, old: Sequence[Rule], new: Sequence[Rule]) -> Iterator[str]:
        if wider := exceeding(new, old, self._prefixes):
            replaced = predecessors(old, new)[wider[0]] if len(wider) == 1 else ()
            if len(replaced) == 1 and (added := _added(wider[0], replaced[0])):
                wider, replaced = [added], ()
            was = f" (before: {rule_phrase(replaced[0])})" if len(replaced) == 1 else ""
            yield f"its ports may now {verb} {_phrases(wider)}{was}"

    def _outward(self, key: Key, old: SecurityGroup, new: SecurityGroup) -> Iterator[str]:
        if old.restricts_outward and new.restricts_outward:
            yield from self._rules("send", old.outward, new.outward)
        elif old.restricts_outward and exceeding((OutRule(),), old.outward):
            yield "no longer restricts outbound traffic"
        elif new.outward:
            # The first rules restrict a port, unless another of its groups already did: then they add to that group's.
            users = (self._before.get(user) for user in self._before.users(key))
            combinations = {
                each.spec.security_groups for each in users if each and isinstance(each.spec, Port | Network)
            }
            limits = [permissions_of(groups or (), self._before).outward for groups in combinations]
            wider = {rule for allowed in limits for rule in exceeding(new.outward, allowed, self._prefixes)}
            if added := [rule for rule in new.outward if rule in wider]:
                yield f"its ports that another group restricts may now send {_phrases(added)}"

    def _port(self, old: Port, new: Port) -> Iterator[str]:
        left, joined = self._before.spec(Network, old.network), self._after.spec(Network, new.network)
        is_moved = old.network != new.network
        if left and joined and (is_moved or old.security_groups != new.security_groups):
            moved = f"moves to Network/{new.network} and " if is_moved else ""
            yield from (moved + each for each in self._regrouped(groups_of(old, left), groups_of(new, joined)))
            if is_moved and (joined.router is None or joined.router != left.router):
                yield f"{moved}becomes reachable from there"
        if old.port_security and not new.port_security:
            yield "may now send from any address, because port security is off"

    def _groups(self, old: _Groups, new: _Groups) -> Iterator[str]:
        """Yield what a port gains when its groups are replaced."""
        if set(old) == set(new):
            return
        was, now = permissions_of(old, self._before), permissions_of(new, self._after)
        gains = [
            f"{verb} {_phrases(wider)}"
            for verb, rules, allowed in (("receive", now.inward, was.inward), ("send", now.outward, was.outward))
            if (wider := exceeding(rules, allowed, self._prefixes))
        ]
        if gains and new:
            yield f"may now {' and '.join(gains)}"
        elif gains:
            yield f"loses {first_few([Key('SecurityGroup', name) for name in old])}, so all its traffic is allowed"
        for name in new:
            if name not in old and (trusting := self._trusting(name)):
                yield f"joins SecurityGroup/{name}, which the rules of {first_few(trusting)} allow as a peer"

    def _prefixes_of(self, group: str) -> Sequence[str]:
        """Return the prefixes of the networks in which a group is used. An unused group may be used anywhere later."""
        names = set[str]()
        for user in self._after.users(Key("SecurityGroup", group)):
            if user.kind == "Network":
                names.add(user.name)
            elif user.kind == "Port" and (port := self._after.spec(Port, user.name)):
                names.add(port.network)
        networks = [network for name in names if (network := self._after.spec(Network, name))]
        return [prefix for each in networks for prefix in (each.cidr, each.cidr6) if prefix] or ANY_PREFIXES

    def _is_unprotected(self, name: str) -> bool:
        """Whether a port, or a holder of a virtual IP, has no security groups."""
        port = self._after.spec(Port, name)
        network = self._after.spec(Network, port.network) if port else None
        if port is None or network is None:
            return False
        holders = [holder for each in port.holders if (holder := self._after.spec(Port, each))]
        return not all(groups_of(each, network) for each in holders or (port,))


def _forwarded(spec: object) -> set[tuple[str, str, bool, object]]:
    """Return the port, external network, IP version and service of everything that an object forwards."""
    targets: list[tuple[str, object]]
    if isinstance(spec, FloatingIP):
        targets = [(spec.port, None)]
    elif isinstance(spec, LoadBalancer):
        targets = [
            (to.port, (spec.protocol, to.target_port or each.port)) for each in spec.ports for to in each.targets
        ]
    else:
        return set()
    versions = {False, spec.address6 is not None}
    return {(port, spec.network, is_ipv6, service) for port, service in targets for is_ipv6 in versions}


def _phrases(rules: Sequence[Rule]) -> str:
    return first_few([rule_phrase(rule) for rule in rules])
