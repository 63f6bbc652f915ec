"""Decides which gateway serves each router, declared or foreign (ADR 0053). Pure.

The controller reads a `Snapshot`, calls `decide`, and writes the resulting orders to NB. All timers are in the `State`.
The neighboring modules are the steps of the decision.
"""

import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace

from ovenbird.model.reports import facts
from ovenbird.plan.gateways.health import partition, readiness, sessions
from ovenbird.plan.gateways.health.assessment import RECHECK_S, SLOW_RECHECK_S, Assessment, assess
from ovenbird.plan.gateways.health.checks import Measurements
from ovenbird.plan.gateways.health.cuts import out_of_groups
from ovenbird.plan.gateways.health.partition import Pair, Partition, PartitionState, chassis_states
from ovenbird.plan.gateways.health.readiness import ReadinessState
from ovenbird.plan.gateways.health.sessions import Sessions
from ovenbird.plan.gateways.hysteresis import HoldDown
from ovenbird.plan.gateways.order import followers, orders
from ovenbird.plan.gateways.order.followers import Confirmations, Followers
from ovenbird.plan.gateways.order.members import conditions_of
from ovenbird.plan.gateways.order.orders import Orders, Promotion
from ovenbird.plan.gateways.routes import ecmp
from ovenbird.plan.gateways.routes.ecmp import HopKey, HopStatus
from ovenbird.plan.gateways.snapshot import Snapshot, current_facts, workload_hop_state
from ovenbird.plan.objects.rows import Placement

CONFIRM_EVERY_S = 1.0
"""The shortest interval between two increments of nb_cfg. Each costs ovn-northd a recompute, and each host a write."""


@dataclass(frozen=True, slots=True, kw_only=True)
class State:
    """The desired orders, and what is kept between decisions. Times are monotonic."""

    orders: Orders = field(default_factory=Orders)
    sessions: Sessions = field(default_factory=Sessions)
    readiness: ReadinessState = field(default_factory=ReadinessState)
    assessment: Assessment = field(default_factory=Assessment)
    pairs: PartitionState = field(default_factory=PartitionState)
    next_hops: Mapping[HopKey, HopStatus] = field(default_factory=dict)
    confirmations: Confirmations = field(default_factory=Confirmations)
    confirmation_s: float = -math.inf
    """When all chassis were last asked to confirm nb_cfg."""

    @property
    def recheck_s(self) -> float:
        """How soon a suspected fault may have lasted long enough to count; infinite if there is none."""
        doubt_s = SLOW_RECHECK_S if self.sessions.doubted else math.inf
        return RECHECK_S if self.pairs.is_waiting else min(doubt_s, self.assessment.recheck_s)


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthChanged:
    """A gateway has become unhealthy on a physical network, or healthy again."""

    gateway: str
    physnet: str
    is_healthy: bool
    why: str


@dataclass(frozen=True, slots=True, kw_only=True)
class PairChanged:
    """Two gateways must no longer share a group, or may again."""

    pair: Pair
    is_apart: bool
    why: Partition


@dataclass(frozen=True, slots=True, kw_only=True)
class RouteChanged:
    """A next hop has been withdrawn because it does not answer, or restored."""

    port: str
    via: str
    is_withdrawn: bool


Event = HealthChanged | PairChanged | RouteChanged


@dataclass(frozen=True, slots=True, kw_only=True)
class Decision:
    """What one decision has changed. The priorities and the planned moves themselves are in `State.orders`."""

    promotions: tuple[Promotion, ...]
    events: tuple[Event, ...]
    needs_confirmation: bool
    """Whether nb_cfg must be incremented, to find out if a silent gateway is dead or if hosts follow."""


def take_over(before: State, in_nb: Placement, watched: frozenset[Pair], now_s: float) -> State:
    """Return the state of a controller that has just become active. `watched` are the pairs that NB keeps BFD for.

    Traffic follows the priorities in NB, so the controller starts from those, and from what is stored with them.
    """
    withdrawn = {(port, via): HopStatus() for port, hops in in_nb.unreachable_hops.items() for via in hops}
    return State(
        orders=Orders(placement=in_nb, recovered=watched, began_s=now_s),
        readiness=before.readiness,
        pairs=PartitionState(partitions=partition.parse_partitions(in_nb.partitioned)),
        next_hops=withdrawn,
    )


def decide(before: State, snapshot: Snapshot, now_s: float) -> tuple[State, Decision]:
    """Return the next state and the decision. It may be called at any rate."""
    hold_down = HoldDown.of(snapshot.cluster.gateways)
    bfd, reports = sessions.observe(before.sessions, snapshot.reports, now_s, snapshot.cluster.bfd.min_rx_ms / 1000)
    snapshot = replace(snapshot, reports=reports)
    ready, gateways = readiness.observe(before.readiness, snapshot, now_s)
    gateways = replace(gateways, dead=gateways.dead - bfd.doubted, doubted=bfd.doubted)
    assessment = assess(before.assessment, snapshot, gateways, before.orders.placement.preferred, now_s)

    confirmations = followers.observe(before.confirmations, snapshot, now_s)
    stranded = followers.stranded(confirmations, gateways.without_sb, now_s)
    following = Followers(snapshot, confirmations, gateways.dead, stranded)

    lost = {pair.lost for pair in before.pairs.partitions.values()}
    returned = out_of_groups(lost, current_facts(snapshot.reports)) if any(lost) else frozenset()
    chassis = chassis_states(snapshot, _needed_gateways(before.orders, snapshot, gateways.dead), returned, stranded)
    pairs = partition.evaluate(
        chassis,
        before.pairs,
        now_s,
        hold_down,
        majority_age_s=snapshot.majority_age_s,
        unstable=assessment.unstable_pairs,
        failing=assessment.failing,
        cuts=[frozenset(link) for link in assessment.losses.cuts.confirmed],
    )

    conditions = conditions_of(snapshot, gateways, assessment, pairs.partitions)
    ordered, promotions = orders.advance(before.orders, conditions, following, now_s)
    is_in_doubt = partition.needs_confirmation(chassis) or any(map(following.can_confirm, ordered.awaited))
    needs_confirmation = is_in_doubt and now_s - before.confirmation_s >= CONFIRM_EVERY_S

    reported = _next_hop_states(snapshot, assessment, gateways.dead)
    next_hops = ecmp.evaluate(reported, before.next_hops, now_s, hold_down, snapshot.ports.alternatives)
    placement = replace(ordered.placement, unreachable_hops=_withdrawn_by_port(next_hops))

    state = State(
        orders=replace(ordered, placement=placement),
        sessions=bfd,
        readiness=ready,
        assessment=assessment,
        pairs=pairs,
        next_hops=next_hops,
        confirmations=confirmations,
        confirmation_s=now_s if needs_confirmation else before.confirmation_s,
    )
    events = (
        *_health_events(before.assessment.reasons, assessment.reasons),
        *_pair_events(before.pairs.partitions, pairs.partitions),
        *_route_events(before.orders.placement.unreachable_hops, placement.unreachable_hops),
    )
    return state, Decision(promotions=promotions, events=events, needs_confirmation=needs_confirmation)


def _needed_gateways(ordered: Orders, snapshot: Snapshot, dead: frozenset[str]) -> set[str]:
    """Return the gateways that a router is active on, and the members of the routers that are active nowhere."""
    needed = set()
    for port, active in snapshot.active.items():
        if active:
            needed.add(active)
        # SB keeps the claim of a dead gateway that has left the group until another one takes over.
        if not active or (active in dead and active not in ordered.order_of(port)):
            needed.update(ordered.order_of(port))
    return needed


def _next_hop_states(
    snapshot: Snapshot, assessment: Assessment, dead: frozenset[str]
) -> dict[HopKey, facts.State | None]:
    """Return the state of each next hop of an ECMP route, as the host that would send to it sees it."""
    measured = {gateway.name: gateway for gateway in assessment.measured}
    states: dict[HopKey, facts.State | None] = {}
    for (port, via), check in snapshot.ports.external_hops.items():
        states[port, via] = _check_state(measured.get(snapshot.active.get(port) or ""), check)
    for hop, workload in snapshot.ports.workload_hops.items():
        states[hop] = workload_hop_state(snapshot, dead, workload)
    return states


def _check_state(gateway: Measurements | None, check: str) -> facts.State:
    if gateway is not None and gateway.is_fresh:
        for results in gateway.physnets.values():
            if check in results:
                return results[check].state
    return facts.State.UNKNOWN


def _withdrawn_by_port(next_hops: Mapping[HopKey, HopStatus]) -> dict[str, frozenset[str]]:
    withdrawn: dict[str, frozenset[str]] = {}
    for (port, via), status in next_hops.items():
        if status.is_withdrawn:
            withdrawn[port] = withdrawn.get(port, frozenset()) | {via}
    return withdrawn


def _health_events(before: Mapping[tuple[str, str], str], after: Mapping[tuple[str, str], str]) -> Iterator[Event]:
    for place in sorted(before.keys() ^ after.keys()):
        gateway, physnet = place
        is_healthy = place in before
        why = before[place] if is_healthy else after[place]
        yield HealthChanged(gateway=gateway, physnet=physnet, is_healthy=is_healthy, why=why)


def _pair_events(before: Mapping[Pair, Partition], after: Mapping[Pair, Partition]) -> Iterator[Event]:
    for pair in sorted(before.keys() | after.keys(), key=sorted):
        if pair not in after:
            yield PairChanged(pair=pair, is_apart=False, why=before[pair])
        elif pair not in before or before[pair].lost != after[pair].lost:
            yield PairChanged(pair=pair, is_apart=True, why=after[pair])


def _route_events(before: Mapping[str, frozenset[str]], after: Mapping[str, frozenset[str]]) -> Iterator[Event]:
    for port in sorted(before.keys() | after.keys()):
        withdrawn = after.get(port, frozenset())
        for via in sorted(withdrawn.symmetric_difference(before.get(port, ()))):
            yield RouteChanged(port=port, via=via, is_withdrawn=via in withdrawn)
