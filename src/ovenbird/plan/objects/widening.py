"""Finds the changes that widen access, for `plan` and `apply` to show. Pure.

New groups and new ports take nothing away from an existing protection, so they are not reported. Objects with the same
change share one entry, and rules are compared once for each combination of groups.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import cache

from ovenbird.model.objects.kinds import Declared, FloatingIP, Key, LoadBalancer, Network, Port, Router, SecurityGroup
from ovenbird.model.objects.security_groups import OutRule, Rule
from ovenbird.model.problems import first_few
from ovenbird.plan.objects.change import Change, Widening
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.reachability import groups_of, groups_referring_to
from ovenbird.plan.objects.security_groups import ANY_PREFIXES, exceeding, permissions_of, predecessors, rule_phrase

_Groups = tuple[str, ...]


def widenings(changes: Iterable[Change], before: InventoryView, after: InventoryView) -> tuple[Widening, ...]:
    """Return how the changes, which turn one state into the other, widen access."""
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
        self._trusting = cache(lambda name: groups_referring_to(name, after))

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
            case (was, FloatingIP() | LoadBalancer() as inbound):
                forwarded = _forwarded(inbound) - _forwarded(was)
                targets = sorted({Key("Port", port) for port, *_ in forwarded})
                if ports := [port for port in targets if self._before.get(port) and self._is_unprotected(port.name)]:
                    yield f"exposes {first_few(ports)} to ExternalNetwork/{inbound.network} without security groups"

    def _rules(self, verb: str, old: Sequence[Rule], new: Sequence[Rule]) -> Iterator[str]:
        if wider := exceeding(new, old, self._prefixes):
            replaced = predecessors(old, new)[wider[0]] if len(wider) == 1 else ()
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
