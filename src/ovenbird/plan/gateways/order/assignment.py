"""Assigns an ordered list of gateways to each router. New routers go to the least loaded; existing ones never move.

OVN always activates the live gateway with the highest priority, so changing an order moves traffic. An existing order
is therefore preserved: removed gateways are dropped and new ones are appended. Only `plan.gateways.order.priorities`
reorders. Balance results from the placement of new routers.

A gateway is eligible if it has an uplink to the physical network of the router's gateway port, and is in one of the
router's zones.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise

from ovenbird.plan.gateways.requirements import RouterNeed, is_eligible
from ovenbird.plan.gateways.values import MAX_PRIORITY, PRIORITY_STEP, TOP_PRIORITY
from ovenbird.plan.objects.rows import Gateway, Placement


@dataclass(frozen=True, slots=True, kw_only=True)
class Unplaced:
    """A router without an eligible gateway, and the reason."""

    router: str
    physnet: str
    lacking: tuple[str, ...]
    """The existing gateways, none of which is in the zones and has uplinks to `physnet` and `inward`."""
    zones: tuple[str, ...] = ()
    """Zones that the router is restricted to."""
    inward: tuple[str, ...] = ()
    """The physical networks of the VLAN networks behind the router."""

    @property
    def detail(self) -> str:
        """The reason, as a sentence for users."""
        if not self.lacking:
            return f"Router/{self.router} has no gateway: the cluster has no host with role gateway"
        where = f" in zone {' or '.join(self.zones)}" if self.zones else ""
        lacking = ", ".join(self.lacking)
        uplinks = " and ".join(dict.fromkeys((self.physnet, *self.inward)))
        return f"Router/{self.router} has no gateway: none of {lacking} has an uplink to {uplinks}{where}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Schedule:
    """A placement, and the routers that could not be placed."""

    placement: Placement
    unplaced: tuple[Unplaced, ...] = ()


def schedule(
    routers: Sequence[RouterNeed],
    gateways: Sequence[Gateway],
    current: Placement,
    *,
    excluded: frozenset[str] = frozenset(),
    avoided: Mapping[str, frozenset[str]] | None = None,
    active_gateways: Mapping[str, str | None] | None = None,
    partitioned: Mapping[str, frozenset[str]] | None = None,
) -> Schedule:
    """Place every router. The result is deterministic, and equals `current` if nothing changed.

    Gateways that are `excluded`, or `avoided` for a router (router -> gateways), are used only after all others. A
    surplus member stays while `active_gateways` (router -> active gateway, None if unknown) shows that it is or may be
    active. `partitioned` gateways (router -> gateways) are removed from a router's group even if they are active.

    Starting from an empty placement, with all gateways eligible and at least two per router, the number of active
    routers per gateway differs by at most 1, and by at most 2 after any one gateway fails. That holds for equal weights
    without zones. Otherwise, active routers are proportional to the weights, and a router's next gateway is in a zone
    that it does not use yet, if there is one.
    """
    load = _Load(gateways)
    kept: dict[str, tuple[tuple[str, int], ...]] = {}
    eligible: dict[str, list[str]] = {}
    unplaced = []
    current = _with_one_order(routers, current)
    for router in sorted(routers, key=lambda router: router.name):
        partitioned_here = (partitioned or {}).get(router.name, frozenset())
        eligible[router.name] = sorted(
            gateway.name
            for gateway in gateways
            if is_eligible(gateway, router) and gateway.name not in partitioned_here
        )
        if not eligible[router.name]:
            names = tuple(sorted(gateway.name for gateway in gateways))
            unplaced.append(
                Unplaced(
                    router=router.name,
                    physnet=router.physnet,
                    lacking=names,
                    zones=tuple(sorted(router.zones)),
                    inward=tuple(sorted(router.inward)),
                )
            )
            continue
        there = current.routers.get(router.name) or _already_active(router.name, active_gateways)
        members = [member for member in there if member[0] in eligible[router.name]]
        held = _must_keep(router.name, members, active_gateways)
        kept[router.name] = tuple(each for at, each in enumerate(members) if at < router.count or each[0] in held)
        load.add_all(
            _preferred_first([gateway for gateway, _ in kept[router.name]], current.preferred.get(router.name))
        )
    needs = {router.name: router for router in routers if router.name in kept}
    last = {name: excluded | (avoided or {}).get(name, frozenset()) for name in needs}
    placement = _fill_orders(needs, kept, eligible, current, last, load)
    return Schedule(placement=placement, unplaced=tuple(unplaced))


def _fill_orders(
    needs: Mapping[str, RouterNeed],
    kept: Mapping[str, tuple[tuple[str, int], ...]],
    eligible: Mapping[str, Sequence[str]],
    current: Placement,
    last: Mapping[str, frozenset[str]],
    load: _Load,
) -> Placement:
    """Extend each preserved order to the desired number of gateways.

    Ports that already have gateways are handled first, so a new port adopts a shared order and avoids the gateways of
    its router's other ports.
    """
    placed: dict[str, tuple[tuple[str, int], ...]] = {}
    preferred_gateways: dict[str, str] = {}
    lists: dict[str, str] = {}
    for name in sorted(kept, key=lambda name: (not kept[name], name)):
        need, there = needs[name], kept[name]
        if need.together and (first := lists.setdefault(need.together, name)) != name:
            placed[name], preferred_gateways[name] = placed[first], preferred_gateways[first]
            load.add_all(() if there else [gateway for gateway, _ in placed[name]])
            continue
        order = [gateway for gateway, _ in there]
        useless = len(last[name].intersection(order))
        taken = frozenset(
            preferred
            for port, preferred in preferred_gateways.items()
            if need.apart and needs[port].apart == need.apart
        )
        healthy = [gateway for gateway in eligible[name] if gateway not in last[name]]
        order = load.extend(order, healthy, need.count + useless, taken)
        placed[name] = _with_priorities(there, load.extend(order, eligible[name], need.count, taken))
        preferred_gateways[name] = _preferred(name, placed[name], current, taken, healthy)
    return replace(current, routers=placed, preferred=preferred_gateways)


def _preferred(
    name: str, order: Sequence[tuple[str, int]], current: Placement, taken: frozenset[str], healthy: Sequence[str]
) -> str:
    """Return a port's preferred gateway: the current one, unless a sibling port has it and another is healthy."""
    preferred = current.preferred.get(name) or order[0][0]
    own = (gateway for gateway, _ in order if gateway in healthy and gateway not in taken)
    return next(own, preferred) if preferred in taken else preferred


def _with_one_order(routers: Sequence[RouterNeed], current: Placement) -> Placement:
    """Return a placement in which all placed ports that share an order have the order that most of them have."""
    placed, preferred_gateways = dict(current.routers), dict(current.preferred)
    lists: dict[str, list[str]] = {}
    for router in sorted(routers, key=lambda router: router.name):
        if router.together and router.name in placed:
            lists.setdefault(router.together, []).append(router.name)
    for names in lists.values():
        votes = Counter(placed[name] for name in names)
        leader = max(names, key=lambda name: votes[placed[name]])
        for name in names:
            placed[name] = placed[leader]
            if preferred := current.preferred.get(leader):
                preferred_gateways[name] = preferred
    return replace(current, routers=placed, preferred=preferred_gateways)


def renumbered(members: Sequence[tuple[str, int]], order: Sequence[str]) -> tuple[tuple[str, int], ...]:
    """Add priorities to an order: the existing ones if either list is a prefix of the other, otherwise new ones."""
    names = [gateway for gateway, _ in members]
    shared = min(len(names), len(order))
    return _with_priorities(members[:shared] if names[:shared] == list(order[:shared]) else (), order)


def _already_active(router: str, active_gateways: Mapping[str, str | None] | None) -> tuple[tuple[str, int], ...]:
    """Return the start of a new order: the gateway that already serves the router, as it does after a restore."""
    active = (active_gateways or {}).get(router)
    return ((active, TOP_PRIORITY),) if active else ()


def _must_keep(
    router: str, members: Sequence[tuple[str, int]], active_gateways: Mapping[str, str | None] | None
) -> frozenset[str]:
    """Return the members that must not be dropped now."""
    if active_gateways is None:
        return frozenset()
    active = active_gateways.get(router)
    return frozenset(gateway for gateway, _ in members if active in (None, gateway))


def _preferred_first(order: Sequence[str], preferred: str | None) -> list[str]:
    """Move the preferred gateway to the front, so that a router that failed over still counts as its load."""
    return [
        *(gateway for gateway in order if gateway == preferred),
        *(gateway for gateway in order if gateway != preferred),
    ]


class _Load:
    """Counts how often each gateway appears at each position, and how many orders share each prefix."""

    def __init__(self, gateways: Sequence[Gateway]) -> None:
        self._zones = {gateway.name: gateway.zone for gateway in gateways if gateway.zone}
        self._weights = {gateway.name: gateway.weight for gateway in gateways}
        self._orders: Counter[tuple[str, ...]] = Counter()
        self._positions: Counter[tuple[int, str]] = Counter()

    def add_all(self, order: Iterable[str]) -> None:
        taken: tuple[str, ...] = ()
        for gateway in order:
            self._add(taken, gateway)
            taken = (*taken, gateway)

    def _add(self, taken: tuple[str, ...], gateway: str) -> None:
        self._orders[(*taken, gateway)] += 1
        self._positions[(len(taken), gateway)] += 1

    def extend(
        self, order: list[str], eligible: Sequence[str], count: int, last: frozenset[str] = frozenset()
    ) -> list[str]:
        """Append the least loaded gateway for each position until the order has `count` gateways or none is left.

        Spreading routers that share the preceding gateways takes precedence, because they all fail over together.
        Gateways in `last` come after all others.
        """
        taken = tuple(order)
        while len(taken) < count and (left := [gateway for gateway in eligible if gateway not in taken]):
            chosen = min(left, key=lambda gateway, taken=taken: (gateway in last, self._cost(taken, gateway)))  # type: ignore[misc]
            self._add(taken, chosen)
            taken = (*taken, chosen)
        return list(taken)

    def _cost(self, taken: tuple[str, ...], gateway: str) -> tuple[int, float, float, str]:
        zone = self._zones.get(gateway)
        shared = sum(self._zones.get(other) == zone for other in taken) if zone else 0
        weight = self._weights.get(gateway, 1)
        own, all_ = self._orders[(*taken, gateway)], self._positions[(len(taken), gateway)]
        return (shared, (own + 1) / weight, (all_ + 1) / weight, gateway)


def _with_priorities(members: Sequence[tuple[str, int]], order: Sequence[str]) -> tuple[tuple[str, int], ...]:
    """Add priorities to an order, keeping the existing ones if they still descend and leave space below."""
    priorities = [priority for _, priority in members]
    falling = all(above > below for above, below in pairwise(priorities))
    missing = len(order) - len(members)
    fits = bool(priorities) and priorities[0] <= MAX_PRIORITY and priorities[-1] - missing * PRIORITY_STEP >= 0
    if not (falling and fits):
        return tuple((gateway, TOP_PRIORITY - at * PRIORITY_STEP) for at, gateway in enumerate(order))
    lowest = priorities[-1]
    added = order[len(members) :]
    return (*members, *((gateway, lowest - at * PRIORITY_STEP) for at, gateway in enumerate(added, start=1)))
