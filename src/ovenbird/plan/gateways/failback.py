"""Decides the priority order of a router's gateways after a failover, and for drains, moves and failback. Pure.

OVN always activates the live gateway with the highest priority. A recovering gateway would therefore take its routers
back immediately, even with incomplete flows. To prevent that, the active gateway gets the highest priority after a
failover. Failback to the preferred gateway is a later, planned move, made once that gateway is known to be healthy.

Unknown state (None, or a gateway not known to be healthy) never causes a move, and a router is never left without a
usable gateway.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum

PENDING_S = 10.0
"""How long a newly prioritized gateway may take to become active before another active gateway counts as a failover."""
NEW_ORDER_S = 3.0
"""No failover is recognized for this long after an order changes, even if the first gateway was seen active.

The BFD sessions of a new group come up one at a time, and gateways claim the router in turn in the meantime.
"""
ADOPT_EVERY_S = 5.0
"""The minimum interval between two reorderings after failovers, because gateways may be competing for the router."""


class Failback(Enum):
    """What a router does when its preferred gateway recovers."""

    PREEMPT = "preempt"
    DELAYED = "delayed"
    MANUAL = "manual"


class Cause(Enum):
    """Why a router's active gateway changed."""

    MOVE = "move"
    REBALANCE = "rebalance"
    DRAIN = "drain"
    UNFIT = "unfit"
    FAILBACK = "failback"
    """The preferred gateway is healthy again, and the policy allows failback."""
    UNPAIRED = "unpaired"
    """The active gateway died, and the only other one could not tell whether it was isolated itself."""
    FAILOVER = "failover"
    """OVN moved the router automatically."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Gateways:
    """The observed and desired state of all gateways."""

    drained: frozenset[str] = frozenset()
    """Gateways that an operator has drained."""
    unhealthy: frozenset[str] = frozenset()
    """Gateways that failed health checks; they are treated like drained ones. Each router adds its own."""
    healthy_since_s: Mapping[str, float] = field(default_factory=dict)
    """Gateways that are known to be healthy, and since when."""
    weights: Mapping[str, int] = field(default_factory=dict)
    """Each gateway's relative share of routers; the default is 1."""
    zones: Mapping[str, str] = field(default_factory=dict)
    seen_by: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """Gateway -> the hosts whose BFD session with it is up."""
    dead: frozenset[str] = frozenset()
    """Gateways that a majority of their BFD peers see down (`ovenbird.plan.gateways.bfd`)."""

    lost: frozenset[str] = frozenset()
    """Gateways that have not been healthy for a long time.

    They get the lowest priority, which moves no other router.
    """
    awaited: frozenset[str] = frozenset()
    """Hosts that have survived the loss of all central hosts and have not joined again. They cannot follow a move."""
    stalled: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """Gateway port -> its senders whose ovn-controller cannot follow a move now."""
    impaired: frozenset[str] = frozenset()
    """Gateways that fail a check of their forwarding. One that has only lost its ovn-controller still forwards."""

    @property
    def obstacles(self) -> object:
        """A value that changes when a move that had to wait may have become possible or necessary."""
        return set(self.healthy_since_s), self.dead, self.stalled, self.impaired

    @property
    def last(self) -> frozenset[str]:
        """The gateways that come last in every order."""
        return self.excluded | self.lost

    @property
    def excluded(self) -> frozenset[str]:
        """The gateways that should have no active routers."""
        return self.drained | self.unhealthy

    def for_router(self, router: RouterState) -> Gateways:
        """Return this state with the gateways added that are unhealthy for one router."""
        return replace(self, unhealthy=self.unhealthy | router.unhealthy) if router.unhealthy else self


@dataclass(frozen=True, slots=True, kw_only=True)
class RouterState:
    """The current state of a router's gateway port."""

    name: str
    order: tuple[str, ...]
    """Its gateways in NB, by descending priority."""
    eligible: frozenset[str]
    """All gateways that are eligible for it."""
    preferred: str
    unhealthy: frozenset[str] = frozenset()
    """Gateways that fail more of its health requirements than others do (`ovenbird.plan.gateways.health`)."""
    barred: frozenset[str] = frozenset()
    """Eligible gateways that are partitioned from a member of its group (`ovenbird.plan.gateways.partition`)."""
    requested: str = ""
    """The preferred gateway that an operator requested, while that request is pending; otherwise ""."""
    requested_cause: Cause = Cause.MOVE
    active: str | None = None
    """The active gateway according to SB; None if it is unknown or there is none."""
    failback: Failback = Failback.DELAYED
    delay_s: float = 60.0
    count: int = 5
    """The desired number of gateways."""
    mode: str = "active-standby"
    pinned: bool = False
    """Whether it is a gateway router, which only the controller moves, never OVN."""
    together: str = ""
    """Routers with the same value share one order and move together; "" means that it moves alone."""
    apart: str = ""
    """Gateway ports with the same value should be on different gateways."""
    merged: tuple[str, ...] = ()
    """The gateway ports that this state stands for, after `merge_group`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FailbackState:
    """The state that is kept for a router between decisions."""

    changed_s: float
    """When the controller last changed its first gateway."""
    settled: bool = False
    """Whether the first gateway has been seen active since then."""
    adopted_s: float = -math.inf
    """When the order was last changed to follow a failover."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OrderDecision:
    """The desired order and preferred gateway of a router."""

    order: tuple[str, ...]
    preferred: str
    memory: FailbackState
    cause: Cause | None = None
    """Why the first gateway changed; None if it did not."""


def decide(router: RouterState, memory: FailbackState | None, gateways: Gateways, now_s: float) -> OrderDecision:
    """Return the desired order of a router's gateways. `memory` is None if there is no earlier state.

    The decision is idempotent: repeating it on its own result changes nothing.
    """
    memory = memory or FailbackState(changed_s=now_s)
    gateways = gateways.for_router(router)
    preferred = _preferred(router)
    if not router.order:
        return OrderDecision(order=(), preferred=preferred, memory=memory)
    leader = router.order[0]
    if router.active == leader:
        memory = replace(memory, settled=True)
    first, cause = _choose_first(replace(router, preferred=preferred), memory, gateways, now_s)
    if first != leader or first == router.requested:
        # An operator's request restarts the wait, even if the requested gateway is already first.
        adopted_s = now_s if cause is Cause.FAILOVER else memory.adopted_s
        memory = FailbackState(changed_s=now_s, settled=router.active == first, adopted_s=adopted_s)
    if first == leader:
        cause = None
    return OrderDecision(order=_reorder(router, first, gateways), preferred=preferred, memory=memory, cause=cause)


def as_groups(routers: Iterable[RouterState]) -> list[list[RouterState]]:
    """Group the routers that share an order. Every other router forms its own group."""
    groups: dict[tuple[str, str], list[RouterState]] = {}
    for router in routers:
        groups.setdefault((router.together, "" if router.together else router.name), []).append(router)
    return list(groups.values())


def merge_group(group: Sequence[RouterState]) -> RouterState:
    """Merge routers that share an order. The result has an active gateway only if all agree, and any one's request."""
    actives = {router.active for router in group}
    requested = next((router for router in group if router.requested), group[0])
    active = group[0].active if len(actives) == 1 else None
    return replace(
        group[0],
        merged=tuple(router.name for router in group),
        active=active,
        requested=requested.requested,
        requested_cause=requested.requested_cause,
    )


def _preferred(router: RouterState) -> str:
    if router.requested and router.requested in router.eligible:
        return router.requested
    return router.preferred or next(iter(router.order), "")


def _choose_first(
    router: RouterState, memory: FailbackState, gateways: Gateways, now_s: float
) -> tuple[str, Cause | None]:
    """Return the gateway that should have the highest priority, and the cause."""
    leader, preferred = router.order[0], router.preferred
    if _waits_for_senders(router, gateways):
        return leader, None
    if router.requested == preferred and _is_healthy(router, preferred, gateways):
        return preferred, router.requested_cause
    if leader in gateways.excluded or (router.pinned and leader in gateways.dead):
        return _replacement(router, gateways)
    if router.failback is Failback.PREEMPT:
        return (preferred, Cause.FAILBACK) if _is_healthy(router, preferred, gateways) else (leader, None)
    return _follow_or_fail_back(router, memory, gateways, now_s)


def _waits_for_senders(router: RouterState, gateways: Gateways) -> bool:
    """Whether a move would stop working traffic. A sender's flows have the order that its ovn-controller last saw."""
    leader = router.order[0]
    is_broken = leader in gateways.dead or (leader in gateways.unhealthy and leader in gateways.impaired)
    is_stalled = any(port in gateways.stalled for port in (router.name, *router.merged))
    return is_stalled and router.active == leader and not is_broken


def _is_healthy(router: RouterState, gateway: str | None, gateways: Gateways) -> bool:
    usable = gateway in router.eligible and gateway not in gateways.excluded and gateway not in gateways.dead
    return usable and gateway in gateways.healthy_since_s


def _replacement(router: RouterState, gateways: Gateways) -> tuple[str, Cause | None]:
    """Return a healthy replacement for the first gateway, or the same gateway if there is none."""
    leader = router.order[0]
    # Prefer the active gateway, so that traffic that has already moved does not move again, unless it would anyway.
    preempting = router.preferred if router.failback is Failback.PREEMPT else None
    for other in (preempting, router.active, router.preferred, *router.order, *sorted(router.eligible)):
        if other is not None and _is_healthy(router, other, gateways):
            return other, _leave_cause(leader, gateways)
    return leader, None


def _leave_cause(leader: str, gateways: Gateways) -> Cause:
    if leader in gateways.dead:
        return Cause.FAILOVER
    return Cause.DRAIN if leader in gateways.drained else Cause.UNFIT


def _follow_or_fail_back(
    router: RouterState, memory: FailbackState, gateways: Gateways, now_s: float
) -> tuple[str, Cause | None]:
    """Return the gateway that OVN failed over to, so that the router stays there, or the preferred one when due."""
    leader, preferred, active = router.order[0], router.preferred, router.active
    # An awaited gateway continues to serve with its old flows, whatever the new SB says.
    if active is None or (router.pinned and active != leader) or leader in gateways.awaited:
        return leader, None
    if active != leader:
        if memory.settled and gateways.seen_by.get(leader, frozenset()) - {leader, active}:
            return leader, None  # it is alive: the two are partitioned, and both serve the router
        expected = not memory.settled and leader not in gateways.dead
        pending = now_s - memory.changed_s < (PENDING_S if expected else NEW_ORDER_S)
        known = active in router.order and active in router.eligible and active not in gateways.excluded
        if known and not pending and now_s - memory.adopted_s >= ADOPT_EVERY_S:
            return active, Cause.FAILOVER
        return leader, None
    if router.failback is Failback.DELAYED and preferred != leader and _is_healthy(router, preferred, gateways):
        waited_s = now_s - max(gateways.healthy_since_s[preferred], memory.changed_s)
        if waited_s >= router.delay_s and not gateways.awaited:
            return preferred, Cause.FAILBACK
    return leader, None


def _reorder(router: RouterState, first: str, gateways: Gateways) -> tuple[str, ...]:
    """Return the order with `first` at the top and `gateways.last` at the bottom, cut to the desired count.

    The active gateway stays a member until another takes over. If the active gateway is unknown, all members stay.
    """
    last = gateways.last
    others = sorted((gateway for gateway in router.order if gateway != first), key=lambda gateway: gateway in last)
    zone = gateways.zones.get(first)
    # The first standby has the replicated connections, so it must survive the zone. During a failover, it stays.
    if zone and others and gateways.zones.get(others[0]) == zone and router.active == first:
        candidates = (first, *others, *sorted(router.eligible - router.barred))
        healthy = [each for each in candidates if _is_healthy(router, each, gateways) and each not in last]
        if first in healthy:
            others[:0] = [each for each in healthy if gateways.zones.get(each) != zone][:1]
    order = (first, *dict.fromkeys(others))
    if router.active is None:
        return order
    return tuple(gateway for at, gateway in enumerate(order) if at < router.count or gateway == router.active)
