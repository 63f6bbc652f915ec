"""Finds the conntrack entries whose NAT or load balancer target is no longer in force (ADR 0032). Pure.

What is in force is read from the logical flows in SB, which also reflect health checks and manual changes.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import lru_cache
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from itertools import combinations
from typing import Any

from ovenbird.plan.conntrack.entries import TCP, UDP, Entry
from ovenbird.plan.objects.names import logical_router

ALL_ROUTERS = ""
"""The router of a flow that belongs to a datapath group."""
_ADDRESS = r"([0-9a-fA-F]*[.:][0-9a-fA-F.:]+)"
_NAT = re.compile(rf"ct_([sd])nat(?:_in_czone)?\({_ADDRESS}[,)]")
_ANY_NAT = re.compile(r"\bct_\w*nat\w*\([^)]*\w[.:]")
_SOURCE = re.compile(r"ip[46]\.src == ([0-9a-fA-F]*[.:][0-9a-fA-F.:/]+)")
_SCOPE = re.compile(r"(?:outport|ip[46]\.dst) == \S+")
_DESTINATION = re.compile(rf"ip[46]\.dst == {_ADDRESS}")
_UDP_PORT = r"(?:udp\.dst|reg1\[16\.\.23\] == 17 && reg1\[0\.\.15\])"
"""OVN 25.09 matches the protocol and the port in a register."""
_UDP_LISTENER = re.compile(rf"^ct\.new && ip[46]\.dst == {_ADDRESS} && {_UDP_PORT} == (\d+)")
_TARGETS = re.compile(r"backends=([^;)]+)")
_NAT_ZONES = ("_dnat", "_snat")

Address = IPv4Address | IPv6Address
Socket = tuple[Address, int]


@dataclass(frozen=True, slots=True)
class SourceNat:
    """A router translates the source addresses of a network."""

    router: str
    inside: IPv4Network | IPv6Network | None
    """None for any address."""
    outside: Address
    scope: str = ""
    """The gateway port and destinations to which it is limited. Within a scope, the longest prefix wins."""


@dataclass(frozen=True, slots=True)
class DestinationNat:
    """A router translates a floating IP."""

    router: str
    outside: Address
    inside: Address


@dataclass(frozen=True, slots=True)
class UdpListener:
    """A UDP load balancer's address and port, with the targets that get new clients."""

    socket: Socket
    targets: frozenset[Socket]


Rule = SourceNat | DestinationNat | UdpListener


def rule_of(router: str, match: str, actions: str) -> Rule | None:
    """Return the translation that a logical flow starts, if any."""
    if nat := _NAT.search(actions):
        if nat[1] == "s":
            inside = _SOURCE.search(match)
            network = ip_network(inside[1], strict=False) if inside else None
            return SourceNat(router, network, ip_address(nat[2]), " ".join(_SCOPE.findall(match)))
        outside = _DESTINATION.search(match)
        return DestinationNat(router, ip_address(outside[1]), ip_address(nat[2])) if outside else None
    if (listener := _UDP_LISTENER.search(match)) and (targets := _TARGETS.search(actions)):
        sockets = (each.rpartition(":") for each in targets[1].split(","))
        healthy = frozenset((ip_address(address.strip("[]")), int(port)) for address, _, port in sockets)
        return UdpListener((ip_address(listener[1]), int(listener[2])), healthy)
    return None


class Translations:
    """The rules and Ovenbird's routers in SB.

    They must come from the same state of SB: the old routers without any rule would make every entry stale.
    """

    def __init__(self) -> None:
        self._rules: dict[str, Rule] = {}
        self._router_names: dict[str, str] = {}
        self.unreadable: dict[str, str] = {}
        """The actions of flows that translate in an unknown way. Their entries would all look stale."""

    def read_flow(self, uuid: str, row: Mapping[str, Any] | None) -> tuple[Rule | None, Rule | None]:
        """Take a changed or deleted Logical_Flow row, and return its old and new rule."""
        old, new = self._rules.pop(uuid, None), None
        self.unreadable.pop(uuid, None)
        if row is not None:
            with suppress(ValueError):  # a malformed address, for which ovn-controller ignores the flow too
                new = rule_of(row["logical_datapath"] or ALL_ROUTERS, row["match"], row["actions"])
                if new is None and _ANY_NAT.search(row["actions"]):
                    self.unreadable[uuid] = row["actions"]
        if new is not None:
            self._rules[uuid] = new
        return old, new

    def read_datapath(self, uuid: str, row: Mapping[str, Any] | None) -> None:
        """Take a changed or deleted Datapath_Binding row. `rule_of` could misread the NAT of other systems."""
        self._router_names.pop(uuid, None)
        ids = row["external_ids"] if row else {}
        if ids.get("logical-router") == logical_router(ids.get("name", "")):
            self._router_names[uuid] = ids["name"]

    def routers(self, zones: Mapping[str, int]) -> dict[int, str]:
        """Return the router of each NAT zone. Zones are named after its UUID, or in newer OVN after its name."""
        return {
            zones[name]: uuid
            for uuid, router in self._router_names.items()
            for name in (each + kind for each in (uuid, router) for kind in _NAT_ZONES)
            if name in zones
        }

    def router_names(self, zones: Mapping[str, int]) -> dict[int, str]:
        """Return the name of the router of each NAT zone."""
        return {zone: self._router_names[uuid] for zone, uuid in self.routers(zones).items()}

    def swept_zones(self, zones: Mapping[str, int]) -> set[int]:
        """Return the zones of ports and of Ovenbird's routers."""
        return {zone for name, zone in zones.items() if not name.endswith(_NAT_ZONES)} | self.routers(zones).keys()

    def copy(self) -> Translations:
        """Return a copy, which another thread may read while this one changes."""
        other = Translations()
        other._rules, other._router_names = self._rules.copy(), self._router_names.copy()
        return other

    def in_force(self, zones: Mapping[str, int]) -> InForce:
        """Return the current state."""
        return InForce(self._rules.values(), self.routers(zones))


def datapaths_with_zones(zones: Iterable[str]) -> set[str]:
    """Return the switches and routers that have NAT zones, each by its UUID or by its name."""
    return {name.removesuffix(kind) for name in zones for kind in _NAT_ZONES if name.endswith(kind)}


def may_leave_stale(old: Rule | None, new: Rule | None, routers: Collection[str]) -> bool:
    """Whether the change of one flow can affect the entries of a host that has zones for these routers."""
    # A listener without a healthy target has no rule, and its clients wait for the first target that recovers.
    if isinstance(old, UdpListener) or isinstance(new, UdpListener):
        return True
    return any(rule and (rule.router == ALL_ROUTERS or rule.router in routers) for rule in (old, new))


def with_companions(stale: Iterable[Entry], routers: Mapping[int, str]) -> Iterator[Entry]:
    """Add the entries that newer OVN keeps in the SNAT zone for inbound connections, to exempt replies from SNAT."""
    zones = defaultdict[str, list[int]](list)
    for zone, router in routers.items():
        zones[router].append(zone)
    for entry in stale:
        yield entry
        if entry.zone in routers and not entry.is_balanced and entry.original.destination != entry.reply.source:
            inside = replace(entry.original, destination=entry.reply.source)
            others = (zone for zone in zones[routers[entry.zone]] if zone != entry.zone)
            yield from (replace(entry, zone=zone, original=inside) for zone in others)


_parsed = lru_cache(maxsize=4096)(ip_address)


def _undisputed(target_sets: Collection[frozenset[Socket]]) -> set[Socket]:
    """Return the targets whose clients may stay, given those of each listener with one address and port.

    Internal load balancers behind different routers can have the same addresses, and an entry does not tell whose it
    is. A target that only one of two such twins has excluded is flushed for both: the other's clients choose again.
    """
    disputed = {target for first, second in combinations(target_sets, 2) if first & second for target in first ^ second}
    return set[Socket]().union(*target_sets) - disputed


class InForce:
    """The rules, indexed for lookups by entry."""

    def __init__(self, rules: Iterable[Rule], routers: Mapping[int, str]) -> None:
        """`routers` has the router of each NAT zone."""
        self._routers = routers
        self._sources = defaultdict[tuple[str, Address], set[SourceNat]](set)
        self._prefixes = set[tuple[str, str, IPv4Network | IPv6Network | None]]()
        self._allowed: dict[tuple[str, str, str, bool], bool] = {}
        self._destinations = defaultdict[tuple[str, Address], set[Address]](set)
        listeners = defaultdict[Socket, set[frozenset[Socket]]](set)
        for rule in rules:
            match rule:
                case SourceNat(router, network, outside, scope):
                    self._sources[router, outside].add(rule)
                    self._prefixes.add((router, scope, network))
                case DestinationNat(router, outside, inside):
                    self._destinations[router, outside].add(inside)
                case UdpListener(socket, targets):
                    listeners[socket].add(targets)
        self._targets = {socket: _undisputed(target_sets) for socket, target_sets in listeners.items()}

    def is_stale(self, entry: Entry) -> bool:
        """Whether an entry must be flushed."""
        if entry.is_balanced:
            return entry.protocol == UDP and self._has_excluded_target(entry)
        router = self._routers.get(entry.zone)
        if router is None:
            return False
        return not (self._allows_destination(router, entry) and self._allows_source(router, entry))

    def _has_excluded_target(self, entry: Entry) -> bool:
        """Whether the client's target gets no new clients, and another does."""
        targets = self._targets.get((_parsed(entry.original.destination), entry.original.destination_port))
        return targets is not None and (_parsed(entry.reply.source), entry.reply.source_port) not in targets

    def _allows_destination(self, router: str, entry: Entry) -> bool:
        if entry.original.destination == entry.reply.source:
            return True
        return _parsed(entry.reply.source) in self._insides(router, _parsed(entry.original.destination))

    def _allows_source(self, router: str, entry: Entry) -> bool:
        # A packet to its own sender is a load balancer's hairpin. A switch with the router's name shares its zones.
        if entry.original.source in (entry.reply.destination, entry.original.destination):
            return True
        key = (router, entry.original.source, entry.reply.destination, entry.protocol == TCP)
        if key not in self._allowed:
            self._allowed[key] = self._translates(router, _parsed(key[1]), _parsed(key[2]), is_tcp=key[3])
        return self._allowed[key]

    def _translates(self, router: str, inside: Address, outside: Address, *, is_tcp: bool) -> bool:
        rules = [each for name in (router, ALL_ROUTERS) for each in self._sources.get((name, outside), ())]
        covering = [rule for rule in rules if rule.inside is None or inside in rule.inside]
        if is_tcp:
            # It cannot change its address, so it may finish on one that has not become another port's floating IP.
            return bool(covering) or (bool(rules) and not self._insides(router, outside))
        return any(not self._is_overridden(rule, inside) for rule in covering)

    def _is_overridden(self, rule: SourceNat, inside: Address) -> bool:
        longer = range(rule.inside.prefixlen + 1, inside.max_prefixlen + 1) if rule.inside else ()
        return any((rule.router, rule.scope, ip_network((inside, n), strict=False)) in self._prefixes for n in longer)

    def _insides(self, router: str, outside: Address) -> list[Address]:
        return [each for name in (router, ALL_ROUTERS) for each in self._destinations.get((name, outside), ())]
