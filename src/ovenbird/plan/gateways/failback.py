"""Which gateway should carry a router now: after a failover, for a drain, a move, and when its home gateway is back.

OVN always lets the greatest live priority win. So a gateway that returns takes its routers back at once, with whatever
flows it has by then, unless the order was changed meanwhile. After a failover the carrying gateway is therefore put
first; going home is a planned move, later, to a gateway that is known to be good.

Pure: the present moment, what was seen and what is remembered come as values. What is not known (None, or a gateway
that is not known to be good) is never acted on. It must never leave a router without a gateway that could carry it.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum

PENDING_S = 10.0
"""How long a gateway that was put first may take to carry the router before whoever does is believed."""
NEW_ORDER_S = 3.0
"""For so long after an order was made or changed nobody else is believed, even if the first gateway was seen to carry
the router: BFD sessions of a new group come up one after the other, and gateways claim the router in turn meanwhile."""
ADOPT_EVERY_S = 5.0
"""Least time between two failovers of a router that are followed: gateways may be fighting for it."""


class Failback(Enum):
    """What a router does when its home gateway is back."""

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
    """Its home gateway is good again, and the policy lets the router go home."""
    UNPAIRED = "unpaired"
    """Its gateway died, and the other one could not know that it was not itself cut off."""
    FAILOVER = "failover"
    """OVN moved it by itself."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Gateways:
    """What is known of gateways, and wanted of them."""

    drained: frozenset[str] = frozenset()
    """By operators."""
    unhealthy: frozenset[str] = frozenset()
    """By what was measured of them; treated as drained ones are. Each router adds those that are unfit for it."""
    healthy_since_s: Mapping[str, float] = field(default_factory=dict)
    """Gateways known to be good now, and since when."""
    weights: Mapping[str, int] = field(default_factory=dict)
    """How much each should carry, compared with the others; 1 for those that are not in it."""
    seen_by: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """Gateway -> hosts that see it by BFD now."""
    dead: frozenset[str] = frozenset()
    """Gateways that most of those that watch them say are dead (`ovenbird.plan.gateways.dead_peers`)."""

    lost: frozenset[str] = frozenset()
    """Gateways that were not known to be good for long: they come last, which moves nothing that they do not carry."""

    @property
    def last(self) -> frozenset[str]:
        """Those that come after all others in every list."""
        return self.excluded | self.lost

    @property
    def excluded(self) -> frozenset[str]:
        """Those that should carry nothing."""
        return self.drained | self.unhealthy

    def for_router(self, router: RouterState) -> Gateways:
        """Return them as they are for one router."""
        return replace(self, unhealthy=self.unhealthy | router.unhealthy) if router.unhealthy else self


@dataclass(frozen=True, slots=True, kw_only=True)
class RouterState:
    """A router with an external leg, as it is."""

    name: str
    order: tuple[str, ...]
    """Its gateways in NB, most wanted first."""
    eligible: frozenset[str]
    """All that may carry it."""
    preferred: str
    unhealthy: frozenset[str] = frozenset()
    """Those that lack more of what it needs than others do (`ovenbird.plan.gateways.health`)."""
    barred: frozenset[str] = frozenset()
    """Those that could, but must not be in a group with one that is in it (`ovenbird.plan.gateways.partition`)."""
    requested: str = ""
    """Home that an operator asked for and that is still to be carried out; "" when there is nothing to do."""
    requested_cause: Cause = Cause.MOVE
    active: str | None = None
    """Gateway that carries it, by SB; None when not known, or none does."""
    failback: Failback = Failback.DELAYED
    delay_s: float = 60.0
    count: int = 5
    """Gateways that it wants."""
    mode: str = "active-standby"
    pinned: bool = False
    """Whether it is a gateway router: OVN never moves it, we do."""
    together: str = ""
    """Routers of the same one have one order, and move together; "": it moves alone."""
    apart: str = ""
    """Legs of the same one should be on different gateways."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FailbackState:
    """What must be remembered of a router between two decisions."""

    changed_s: float
    """When its first gateway was last changed by us."""
    settled: bool = False
    """Whether the first gateway was seen to carry it since."""
    adopted_s: float = -math.inf
    """When a failover was last followed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OrderDecision:
    """What should be."""

    order: tuple[str, ...]
    preferred: str
    memory: FailbackState
    cause: Cause | None = None
    """Why the first gateway is another than before; None: it is not."""


def decide(router: RouterState, memory: FailbackState | None, gateways: Gateways, now_s: float) -> OrderDecision:
    """Return the order that a router's gateways should have. `memory` None: nothing is known of before.

    Deciding again on the outcome, with nothing else changed, changes nothing.
    """
    memory = memory or FailbackState(changed_s=now_s)
    gateways = gateways.for_router(router)
    home = _preferred(router)
    if not router.order:
        return OrderDecision(order=(), preferred=home, memory=memory)
    leader = router.order[0]
    if router.active == leader:
        memory = replace(memory, settled=True)
    first, cause = _choose_first(replace(router, preferred=home), memory, gateways, now_s)
    if first != leader or first == router.requested:
        # What an operator asked for is waited for anew, also of a gateway that is first already.
        adopted_s = now_s if cause is Cause.FAILOVER else memory.adopted_s
        memory = FailbackState(changed_s=now_s, settled=router.active == first, adopted_s=adopted_s)
    if first == leader:
        cause = None
    return OrderDecision(order=_reorder(router, first, gateways.last), preferred=home, memory=memory, cause=cause)


def as_groups(routers: Iterable[RouterState]) -> list[list[RouterState]]:
    """Return the routers by what is decided at once: those that share an order together, each other by itself."""
    groups: dict[tuple[str, str], list[RouterState]] = {}
    for router in routers:
        groups.setdefault((router.together, "" if router.together else router.name), []).append(router)
    return list(groups.values())


def merge_group(group: Sequence[RouterState]) -> RouterState:
    """Return routers that share an order as one: carried where all of them are, asked for if one of them is."""
    carriers = {router.active for router in group}
    asked = next((router for router in group if router.requested), group[0])
    carrier = group[0].active if len(carriers) == 1 else None
    return replace(group[0], active=carrier, requested=asked.requested, requested_cause=asked.requested_cause)


def _preferred(router: RouterState) -> str:
    if router.requested and router.requested in router.eligible:
        return router.requested
    return router.preferred or next(iter(router.order), "")


def _choose_first(
    router: RouterState, memory: FailbackState, gateways: Gateways, now_s: float
) -> tuple[str, Cause | None]:
    """Return who should be first, and why."""
    leader, home = router.order[0], router.preferred
    if router.requested == home and _is_healthy(router, home, gateways):
        return home, router.requested_cause
    if leader in gateways.excluded or (router.pinned and leader in gateways.dead):
        return _replacement(router, gateways)
    if router.failback is Failback.PREEMPT:
        return (home, Cause.FAILBACK) if _is_healthy(router, home, gateways) else (leader, None)
    return _follow_or_fail_back(router, memory, gateways, now_s)


def _is_healthy(router: RouterState, gateway: str | None, gateways: Gateways) -> bool:
    fit = gateway in router.eligible and gateway not in gateways.excluded and gateway not in gateways.dead
    return fit and gateway in gateways.healthy_since_s


def _replacement(router: RouterState, gateways: Gateways) -> tuple[str, Cause | None]:
    """Return who replaces a first gateway that should carry nothing: nobody, if no other is known to be good."""
    leader = router.order[0]
    # Traffic that has left already need not move again.
    for other in (router.active, router.preferred, *router.order, *sorted(router.eligible)):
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
    """Return the gateway to which OVN moved the router, so that it stays there; or its home, when it is time."""
    leader, home, carrier = router.order[0], router.preferred, router.active
    if carrier is None or (router.pinned and carrier != leader):
        return leader, None
    if carrier != leader:
        if memory.settled and gateways.seen_by.get(leader, frozenset()) - {leader, carrier}:
            return leader, None  # it lives: the two do not see each other, and carry the router both
        expected = not memory.settled and leader not in gateways.dead
        pending = now_s - memory.changed_s < (PENDING_S if expected else NEW_ORDER_S)
        known = carrier in router.order and carrier in router.eligible and carrier not in gateways.excluded
        if known and not pending and now_s - memory.adopted_s >= ADOPT_EVERY_S:
            return carrier, Cause.FAILOVER
        return leader, None
    if router.failback is Failback.DELAYED and home != leader and _is_healthy(router, home, gateways):
        waited_s = now_s - max(gateways.healthy_since_s[home], memory.changed_s)
        if waited_s >= router.delay_s:
            return home, Cause.FAILBACK
    return leader, None


def _reorder(router: RouterState, first: str, last: frozenset[str]) -> tuple[str, ...]:
    """Return the order with `first` first, those that should carry nothing last, and no more than are wanted.

    Whoever carries the router stays a member until another does; while nobody knows who does, all stay.
    """
    others = [gateway for gateway in router.order if gateway != first]
    order = (first, *sorted(others, key=lambda gateway: gateway in last))
    if router.active is None:
        return order
    return tuple(gateway for at, gateway in enumerate(order) if at < router.count or gateway == router.active)
