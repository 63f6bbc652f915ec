"""Decides the priority order of a router's gateways after a failover, and for drains, moves and failback. Pure.

OVN always activates the live gateway with the highest priority. A recovering gateway would therefore take its routers
back immediately, even with incomplete flows. To prevent that, the active gateway gets the highest priority after a
failover. Failback to the preferred gateway is a later, planned move, made once that gateway is known to be healthy.

A host that misses such a change would keep sending to the old gateway. The first gateway of a router whose traffic
flows therefore changes only after the hosts that use the router have shown that they follow (`followers`). If a host
has missed a change anyway, the router goes to the gateway that this host expects (`earlier`).

Unknown state (None, or a gateway not known to be healthy) never causes a move, and a router is never left without a
usable gateway.
"""

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from ovenbird.plan.gateways.bfd_timers import HANDSHAKE_S
from ovenbird.plan.gateways.hysteresis import held_since
from ovenbird.plan.gateways.order.followers import STRANDED_S, Followers
from ovenbird.plan.gateways.values import PLANNED_CAUSES, Cause, Failback, Fault, Gateways, RouterState

PENDING_S = 10.0
"""How long a newly prioritized gateway may take to become active before another active gateway counts as a failover."""
NEW_ORDER_S = HANDSHAKE_S
"""No failover is recognized for this long after an order changes, even if the first gateway was seen active.

The BFD sessions of a new group come up one at a time, and gateways claim the router in turn in the meantime.
"""
ADOPT_EVERY_S = 5.0
"""The minimum interval between two reorderings after failovers, because gateways may be competing for the router."""
FRESH_S = 0.1
"""A confirmation that has arrived this shortly before a change became due spares it a round trip."""
UNCLAIMED_S = 2.0
"""How long a gateway may take to claim a router before the router returns to a working one that it has left."""
MAX_BUSY_S = 30.0
"""The same for a gateway whose ovn-controller keeps computing."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FailbackState:
    """The state that is kept for a router between decisions."""

    changed_s: float
    """When the controller last changed its first gateway."""
    settled: bool = False
    """Whether the first gateway has been seen active since then."""
    adopted_s: float = -math.inf
    """When the order was last changed to follow a failover."""
    preferred_failed_s: float = -math.inf
    """When the preferred gateway last had a worse fault than the gateway with the highest priority."""
    partitioned: frozenset[str] = frozenset()
    """The gateways that were partitioned at the last decision."""
    rejoined_s: float = -math.inf
    """When a partitioned gateway last returned to the group."""
    asked_s: float | None = None
    """Since when a change of the first gateway has been waiting for the hosts that use the router."""
    unclaimed_s: float | None = None
    """Since when no gateway of the group claims the port. At a large site, releasing it also takes seconds."""
    unaware: str = ""
    """A gateway whose move was undone, until it has confirmed that. It counts as healthy for a few more seconds."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OrderDecision:
    """The desired order and preferred gateway of a router."""

    order: tuple[str, ...]
    preferred: str
    memory: FailbackState
    cause: Cause | None = None
    """Why the first gateway changed; None if it did not."""
    awaited: frozenset[str] = frozenset()
    """The hosts that have to confirm an nb_cfg before a change."""


def decide(
    router: RouterState,
    memory: FailbackState | None,
    gateways: Gateways,
    now_s: float,
    followers: Followers | None = None,
) -> OrderDecision:
    """Return the desired order of a router's gateways. `memory` is None if there is no earlier state.

    Without `followers`, the result is a prediction, in which every host follows unless it is known to be stalled.
    The decision is idempotent: repeating it on its own result changes nothing.
    """
    memory = memory or FailbackState(changed_s=now_s)
    gateways = gateways.for_router(router)
    if router.requested in router.eligible:
        router = replace(router, preferred=router.requested)
    leader = router.order[0]
    memory = _observe(router, memory, gateways, now_s)
    router = with_unreported_claim(router, gateways)
    is_claimed = router.active in router.order and router.active not in gateways.dead
    memory = replace(memory, unclaimed_s=held_since(memory.unclaimed_s, not is_claimed, now_s))
    if memory.unaware:
        router = replace(router, eligible=router.eligible - {memory.unaware})
    has_traffic, stalled = _has_traffic(router, gateways), stalled_hosts(router, gateways)
    if stalled and has_traffic:
        is_lasting = followers is not None and not stalled.isdisjoint(followers.stranded)
        is_due = is_lasting and now_s - memory.changed_s >= STRANDED_S
        first, cause = _expected_by(stalled, router, gateways, is_due=is_due) or (leader, None)
    elif undone := _undone(router, memory, gateways, now_s):
        first, cause, memory = undone, Cause.UNFIT, replace(memory, unaware=first_alive(router.order, gateways))
    else:
        first, cause = _choose_first(router, memory, gateways, now_s)
    asked_s = held_since(memory.asked_s, first != leader and has_traffic and not _is_urgent(router, cause), now_s)
    missing = frozenset[str]()
    if asked_s is not None and followers is not None:
        missing = followers.unconfirmed(router.merged or (router.name,), first, asked_s - FRESH_S)
        missing -= {host for host in gateways.without_sb if _choice_of(host, router, gateways) == first}
    if missing:
        first = leader
    # The senders have had no BFD session with a partitioned gateway, and do not use it until those are up.
    if cause in PLANNED_CAUSES and leader not in gateways.avoided and now_s - memory.rejoined_s < NEW_ORDER_S:
        first = leader
    # An operator's request restarts the wait, even if the requested gateway is already first.
    if first != leader or first == router.requested:
        adopted_s = now_s if cause is Cause.FAILOVER else memory.adopted_s
        memory = replace(memory, changed_s=now_s, settled=router.active == first, adopted_s=adopted_s)
    memory = replace(memory, asked_s=asked_s if first == leader else None)
    if first == leader:
        cause = None
    # Behind a dead first gateway, the order of the standbys decides which one serves.
    is_held = first == leader != router.active and has_traffic and (missing or stalled)
    order = router.order if is_held else _reorder(router, first, gateways)
    return OrderDecision(order=order, preferred=router.preferred, memory=memory, cause=cause, awaited=missing)


def merge_group(group: Sequence[RouterState]) -> RouterState:
    """Merge routers that share an order. The result has an active gateway only if all agree, and any one's request."""
    if len(group) == 1:
        return group[0]
    active_gateways = {router.active for router in group}
    requesting = next((router for router in group if router.requested), group[0])
    return replace(
        group[0],
        merged=tuple(router.name for router in group),
        active=group[0].active if len(active_gateways) == 1 else None,
        requested=requesting.requested,
        requested_cause=requesting.requested_cause,
    )


def still_forwards(router: RouterState, gateway: str, gateways: Gateways) -> bool:
    """Return whether a gateway carries some of a router's traffic, so that a planned move can keep that."""
    has_stopped = gateway in router.avoided and router.faults.get(gateway, Fault.NONE) >= Fault.NO_TRAFFIC
    return not (has_stopped or gateway in gateways.dead or gateway in router.partitioned)


def stalled_hosts(router: RouterState, gateways: Gateways) -> frozenset[str]:
    """Return the hosts that are known to be unable to follow a router."""
    return frozenset[str]().union(*(gateways.stalled.get(port, ()) for port in (router.name, *router.merged)))


def with_unreported_claim(router: RouterState, gateways: Gateways) -> RouterState:
    """Make a gateway the active one that serves a router from its copy of SB, and so cannot claim it."""
    if router.active is not None and router.active not in gateways.dead:
        return router
    serving = first_alive(router.order, gateways)
    is_serving = serving in gateways.without_sb and _choice_of(serving, router, gateways) == serving
    return replace(router, active=serving) if is_serving and not router.pinned else router


def ranked_standbys(router: RouterState, standbys: Iterable[str], gateways: Gateways) -> list[str]:
    """Return the standbys in the order in which OVN should try them. Those in service keep their order.

    OVN knows nothing of uplinks, so a drained gateway that works must come before one that does not.
    """
    last = gateways.ranked_last | router.avoided

    def rank(gateway: str) -> tuple[bool, Fault, bool]:
        if gateway not in last:
            return False, Fault.NONE, False
        return True, router.faults.get(gateway, Fault.NONE), gateway not in gateways.healthy_since_s

    return sorted(standbys, key=rank)


def _observe(router: RouterState, memory: FailbackState, gateways: Gateways, now_s: float) -> FailbackState:
    """Return the memory with what the router's current state adds to it."""
    leader = router.order[0]
    if router.active == leader and not memory.settled:
        memory = replace(memory, settled=True)
    if memory.unaware and memory.unaware not in router.missed:
        memory = replace(memory, unaware="")
    if router.faults.get(router.preferred, Fault.NONE) > router.faults.get(leader, Fault.NONE):
        memory = replace(memory, preferred_failed_s=now_s)
    if memory.partitioned != router.partitioned:
        rejoined_s = now_s if memory.partitioned - router.partitioned else memory.rejoined_s
        memory = replace(memory, partitioned=router.partitioned, rejoined_s=rejoined_s)
    return memory


def first_alive(order: Iterable[str], gateways: Gateways) -> str:
    """Return the gateway that OVN makes active with this order, or ""."""
    return next((gateway for gateway in order if gateway not in gateways.dead), "")


def _choice_of(host: str, router: RouterState, gateways: Gateways) -> str:
    """Return the gateway that is active by the order that a host has."""
    return first_alive(router.missed.get(host, router.order), gateways)


def _expected_by(
    stalled: frozenset[str], router: RouterState, gateways: Gateways, *, is_due: bool
) -> tuple[str, Cause] | None:
    """Return the gateway to which all stalled hosts send, if the router should go there."""
    expected, *others = {_choice_of(host, router, gateways) for host in stalled}
    if others or expected == router.active or expected not in router.eligible:
        return None
    if _may_take_over(router, expected, gateways):
        if expected == router.requested:
            return expected, router.requested_cause
        return (expected, Cause.FAILBACK) if is_due else None
    # One without SB takes the router back as in stock OVN, unless it was left for a fault that BFD does not show.
    is_willing = expected in gateways.without_sb and _choice_of(expected, router, gateways) == expected
    is_usable = expected not in gateways.drained | gateways.with_failed_checks
    return (expected, Cause.FAILOVER) if is_due and is_willing and is_usable else None


def _undone(router: RouterState, memory: FailbackState, gateways: Gateways, now_s: float) -> str | None:
    """Return another gateway for a router that is not claimed, because its gateway has missed that change."""
    unaware = first_alive(router.order, gateways)
    expected = _choice_of(unaware, router, gateways)
    if memory.unclaimed_s is None or expected == unaware:
        return None
    due_s = memory.changed_s + UNCLAIMED_S
    if unaware not in gateways.without_sb:
        busy_s = MAX_BUSY_S if unaware in gateways.busy else 0  # it claims the router only after its last computation
        due_s = max(due_s, memory.unclaimed_s + UNCLAIMED_S, memory.changed_s + busy_s)
    if now_s < due_s:
        return None
    # A healthy or busy gateway may only be slow, and any other that has to take the router over would be as slow.
    is_slow = unaware in gateways.healthy_since_s or unaware in gateways.busy
    others = () if is_slow else (*router.order, *sorted(router.eligible))
    ready = [gateway for gateway in (expected, *others) if _is_ready(router, gateway, gateways)]
    working = [gateway for gateway in ready if _fault(router, gateway, gateways) < Fault.NO_TRAFFIC]
    return min(working, key=lambda one: (_fault(router, one, gateways), one in gateways.drained), default=None)


def _choose_first(
    router: RouterState, memory: FailbackState, gateways: Gateways, now_s: float
) -> tuple[str, Cause | None]:
    """Return the gateway that should have the highest priority, and the cause."""
    leader = router.order[0]
    if router.requested == router.preferred and _may_take_over(router, router.preferred, gateways):
        return router.preferred, router.requested_cause
    if _is_ready(router, router.trial, gateways) and _fault(router, router.trial, gateways) <= Fault.NO_TRAFFIC:
        return router.trial, Cause.TRIAL
    if last_resort := _last_resort(router, gateways):
        return last_resort
    if (unwanted := _unwanted(router, gateways)) and (replacement := _replacement(router, unwanted, gateways)):
        return replacement, _leave_cause(unwanted, gateways)
    if _is_failback_due(router, memory, gateways, now_s):
        return router.preferred, Cause.FAILBACK
    if router.active is not None and _has_failed_over(router, memory, gateways, now_s):
        return router.active, Cause.FAILOVER
    return leader, None


def _has_traffic(router: RouterState, gateways: Gateways) -> bool:
    """Whether the current order works, also for a host that misses a change. All hosts fail over by BFD."""
    leader, active = router.order[0], router.active
    if active is None or (active != leader and leader not in gateways.dead):
        return False
    return not (active in gateways.dead or (active in gateways.avoided and active in gateways.with_failed_checks))


def _is_urgent(router: RouterState, cause: Cause | None) -> bool:
    """Whether the active gateway has, or may have, a worse fault than loss."""
    has_only_loss = router.faults.get(router.active or "") in (Fault.SLIGHT_LOSS, Fault.HEAVY_LOSS)
    return cause is Cause.TRIAL or (cause is Cause.UNFIT and not has_only_loss)


def _fault(router: RouterState, gateway: str, gateways: Gateways) -> Fault:
    """Return a gateway's fault, unless it is too slight to override a drain or a request."""
    if gateway in gateways.dead:
        return Fault.DEAD
    fault = router.faults.get(gateway, Fault.NONE)
    return Fault.NONE if fault is Fault.SLIGHT_LOSS else fault


def _is_ready(router: RouterState, gateway: str, gateways: Gateways) -> bool:
    is_healthy = gateway in gateways.healthy_since_s and gateway not in gateways.dead
    return is_healthy and gateway in router.eligible and gateway not in gateways.without_sb


def _may_take_over(router: RouterState, gateway: str, gateways: Gateways) -> bool:
    """Whether a gateway is healthy and in service.

    A failed check makes it avoided only beside a better report. The first gateway's agent may be down, though, and
    the router must not leave that gateway for one that is known to be broken.
    """
    if not _is_ready(router, gateway, gateways) or gateway in gateways.drained_or_avoided:
        return False
    leader = router.order[0]
    serving = (router.active or leader) if leader in gateways.dead else leader
    return _fault(router, gateway, gateways) <= _fault(router, serving, gateways)


def _has_healthy_gateway(router: RouterState, gateways: Gateways) -> bool:
    return any(_may_take_over(router, gateway, gateways) for gateway in router.eligible)


def _last_resort(router: RouterState, gateways: Gateways) -> tuple[str, Cause] | None:
    """Return a drained or avoided gateway that forwards better than the router's own, if no healthy one is left."""
    serving = router.order[0]
    if serving in gateways.dead and not router.pinned:
        # OVN fails over by BFD alone, so it may have chosen a gateway that cannot forward.
        serving = router.active or serving
    needs_controller = serving in gateways.avoided or (router.pinned and serving in gateways.dead)
    if not needs_controller or _has_healthy_gateway(router, gateways):
        return None

    fault = _fault(router, serving, gateways)
    # A gateway without ovn-controller keeps forwarding for the routers that it has, but cannot take another.
    if router.active != serving and serving not in gateways.healthy_since_s:
        fault = max(fault, Fault.CUT_OFF)
    candidates = (*router.order, *sorted(router.eligible))
    ready = [gateway for gateway in candidates if _is_ready(router, gateway, gateways)]
    better = [gateway for gateway in ready if _fault(router, gateway, gateways) < fault]
    if not better:
        return None
    best = min(better, key=lambda gateway: (_fault(router, gateway, gateways), gateway in gateways.drained))
    return best, Cause.FAILOVER if fault is Fault.DEAD else Cause.UNFIT


def _unwanted(router: RouterState, gateways: Gateways) -> str | None:
    """Return the gateway that the controller has to take a router away from, if any."""
    leader = router.order[0]
    # OVN never moves a gateway router, even if its gateway is dead.
    if leader in gateways.drained_or_avoided or (router.pinned and leader in gateways.dead):
        return leader
    return router.active if leader in gateways.dead and router.active in gateways.drained_or_avoided else None


def _replacement(router: RouterState, unwanted: str, gateways: Gateways) -> str | None:
    """Return a healthy replacement for the first gateway, if there is one."""
    # Prefer the active gateway, so that traffic that has already moved does not move again, unless it would anyway.
    preempting = router.preferred if router.failback is Failback.PREEMPT else None
    # Only the first standby has the router's connections and flows ready. A planned failback can follow later.
    is_down = not router.pinned and _fault(router, unwanted, gateways) >= Fault.NO_TRAFFIC
    others = (*router.order, router.preferred) if is_down else (router.preferred, *router.order)
    for candidate in (preempting, router.active, *others, *sorted(router.eligible)):
        if candidate is not None and _may_take_over(router, candidate, gateways):
            return candidate
    return None


def _leave_cause(leader: str, gateways: Gateways) -> Cause:
    if leader in gateways.dead:
        return Cause.FAILOVER
    return Cause.DRAIN if leader in gateways.drained else Cause.UNFIT


def _is_failback_due(router: RouterState, memory: FailbackState, gateways: Gateways, now_s: float) -> bool:
    leader = router.order[0]
    if router.failback is Failback.MANUAL or router.preferred == leader:
        return False
    if not _may_take_over(router, router.preferred, gateways):
        return False
    if router.failback is Failback.PREEMPT:
        return True
    # A host that has not rejoined forwards by its old flows, so it would not follow the move.
    if router.active != leader or gateways.not_rejoined:
        return False
    # Every fault and every move restarts the delay, so that a flapping gateway causes only one failover.
    began_s = max(gateways.healthy_since_s[router.preferred], memory.preferred_failed_s, memory.changed_s)
    return now_s - began_s >= router.delay_s


def _has_failed_over(router: RouterState, memory: FailbackState, gateways: Gateways, now_s: float) -> bool:
    """Whether OVN has completed a failover. The new gateway must then come first, or the old one would preempt."""
    leader, active = router.order[0], router.active
    if active == leader or router.pinned or router.failback is Failback.PREEMPT:
        return False
    if active not in router.order or active not in router.eligible:
        return False
    # A drained or avoided gateway comes first only if it is all that is left.
    if active in gateways.drained_or_avoided and (
        leader not in gateways.dead or _has_healthy_gateway(router, gateways)
    ):
        return False
    # A gateway that has not rejoined continues to serve with its old flows, whatever the new SB says.
    if leader in gateways.not_rejoined or leader in gateways.doubted:
        return False
    # If a third host sees the first gateway, the two are partitioned, and both serve the router.
    if memory.settled and gateways.seen_by.get(leader, frozenset()) - {leader, active}:
        return False
    # If they have lost the new one too, the outage is shared, and its claim is only ahead of their reports.
    has_lost_active = gateways.missed_by.get(active, frozenset()) - {leader}
    if has_lost_active and not gateways.seen_by.get(active, frozenset()) - {leader}:
        return False
    is_expected = not memory.settled and leader not in gateways.dead
    wait_s = PENDING_S if is_expected else NEW_ORDER_S
    return now_s - memory.changed_s >= wait_s and now_s - memory.adopted_s >= ADOPT_EVERY_S


def _reorder(router: RouterState, first: str, gateways: Gateways) -> tuple[str, ...]:
    """Return the order with `first` at the top and `gateways.ranked_last` at the bottom, cut to the desired count.

    The active gateway stays a member until another takes over. If the active gateway is unknown, all members stay.
    """
    standbys = ranked_standbys(router, (gateway for gateway in router.order if gateway != first), gateways)
    if standby := _standby_in_other_zone(router, first, standbys, gateways):
        standbys.insert(0, standby)
    if first in gateways.dead and router.active in standbys:
        standbys.insert(0, router.active)  # demoting it would move the router, unchecked
    order = (first, *dict.fromkeys(standbys))
    if router.active is None:
        return order
    return tuple(gateway for at, gateway in enumerate(order) if at < router.count or gateway == router.active)


def _standby_in_other_zone(router: RouterState, first: str, standbys: Sequence[str], gateways: Gateways) -> str:
    """Return a better first standby, or "". It has the replicated connections, so it must survive the zone."""
    zone = gateways.zones.get(first)
    if not zone or not standbys or gateways.zones.get(standbys[0]) != zone:
        return ""
    # During a failover the first standby stays, because it is the one that has the connections now.
    if router.active != first or not _may_take_over(router, first, gateways):
        return ""
    for gateway in (*standbys, *sorted(router.eligible)):
        if gateways.zones.get(gateway) != zone and _may_take_over(router, gateway, gateways):
            return gateway
    return ""
