"""Where routers' gateways are: kept by the acting controller, taken over from NB by the next.

The order in NB is an order that traffic follows, so a new leader starts from it and never from its own idea; the home
gateway of a router is written beside it (docs/adr/0004-gateway-intent.md).
Hosts come from the cluster's description; what a host's agent reports narrows its physical networks down, but an agent
that reports none (it may be starting, or not have been asked) takes nothing away: unknown is not down.
"""

from __future__ import annotations

import math
import time
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial

from ovenbird.controller.declared.problems import ObjectProblem
from ovenbird.controller.declared.records import NodeRecord
from ovenbird.controller.declared.state import DeclaredState
from ovenbird.controller.events import PLACEMENT_CHANGED, Events
from ovenbird.controller.gateways.dead_hops import DeadHops, observed_workload_state
from ovenbird.controller.gateways.partition_groups import (
    barred_gateways,
    partitions_in_nb,
    watched_networks,
    with_partitions,
)
from ovenbird.controller.gateways.waiting_moves import WaitingMoves
from ovenbird.model.cluster import Cluster, Role
from ovenbird.model.objects import ExternalNetwork, Key, Router
from ovenbird.plan.declared.gateway_ports import (
    ACTIVE_ACTIVE,
    SHARED,
    gateway_port_names,
    gateway_port_networks,
    is_pinned,
    router_of,
)
from ovenbird.plan.declared.inventory import InventoryView
from ovenbird.plan.declared.rows import (
    PREFERRED_KEY,
    PREFERRED_REQUEST_KEY,
    UNREACHABLE_HOPS_KEY,
    VACANT,
    Gateway,
    Placement,
)
from ovenbird.plan.gateways.failback import (
    PENDING_S,
    Cause,
    Failback,
    FailbackState,
    Gateways,
    RouterState,
    as_groups,
    decide,
    merge_group,
)
from ovenbird.plan.gateways.health import Measurements as Measured
from ovenbird.plan.gateways.health import Requirements
from ovenbird.plan.gateways.hold_down import HoldDown
from ovenbird.plan.gateways.next_hops import requirements_of
from ovenbird.plan.gateways.partition import Pair, Partition, format_partitions, parse_partitions
from ovenbird.plan.gateways.placement import RouterNeed, is_eligible, renumbered, schedule
from ovenbird.plan.gateways.rebalance import Move
from ovenbird.plan.northbound.dirty import dirty_by_placement
from ovenbird.plan.northbound.index import NbIndex

DEFAULT_DELAY_S = 60
"""`failback_delay_s` when not given."""

PLANNED_CAUSES = frozenset({Cause.MOVE, Cause.REBALANCE, Cause.DRAIN, Cause.FAILBACK})
"""Causes of a move away from a gateway that works; one that is unfit or dead has nothing to go on with."""


@dataclass(frozen=True, slots=True)
class Observation:
    """What is known at one moment."""

    gateways: Gateways
    active_gateways: Mapping[str, str | None]
    """router -> the gateway that carries it; None when not known."""
    now_s: float
    unhealthy: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """Leg -> gateways that are unfit for it; those that are unfit for none are not in it."""
    partitions: Mapping[Pair, Partition] = field(default_factory=dict)
    """Pairs of gateways that must not be in one group."""
    measured: Mapping[str, Measured] = field(default_factory=dict)
    """Gateway -> what its agent measures."""


class GatewayScheduler:
    """The placement in force, and the routers that no gateway may carry."""

    def __init__(self, cluster: Cluster, events: Events) -> None:
        self._cluster = cluster
        self._events = events
        self._memories: dict[str, FailbackState] = {}
        self._seen: Observation | None = None
        self._unsettled: set[str] = set()
        """Routers that may move as time goes by: not at home, or not carried where they should be."""
        self.placement = Placement()
        self._dead_hops = DeadHops(events, HoldDown.of(cluster.gateways))
        self.troubles: dict[Key, tuple[ObjectProblem, ...]] = {}
        """Routers that no gateway may carry, or with a route that is out."""
        self._unplaced: dict[Key, ObjectProblem] = {}
        self._lists: dict[str, tuple[str, ...]] = {}
        """Leg -> the legs that share its order."""
        self._moves: dict[str, tuple[str, Cause, float]] = {}
        """router -> the gateway that was last put first, why, and when."""
        self.waiting_moves = WaitingMoves()
        """Legs that are to leave a gateway that could go on: no packet need be lost by that."""

    def take_over(self, state: DeclaredState, index: NbIndex, sight: Observation) -> None:
        """Start from what NB holds."""
        self._memories.clear()
        self._unsettled.clear()
        self._moves.clear()
        self.waiting_moves.clear()
        self.placement = placement_in_nb(state.inventory, index)
        self._dead_hops.restore(self.placement.unreachable_hops)
        self.update(state, sight)

    def cause(self, router: str, gateway: str, now_s: float) -> Cause | None:
        """Return why a router was lately given to a gateway, once; None when it was not."""
        target, cause, at_s = self._moves.get(router, ("", Cause.MOVE, -math.inf))
        if target != gateway:
            return None
        del self._moves[router]
        return cause if now_s - at_s < PENDING_S else None

    def take_waiting_moves(self) -> tuple[Move, ...]:
        """Return, once, the planned moves whose turn it is."""
        return self.waiting_moves.take(self.placement.first)

    def update(self, state: DeclaredState, sight: Observation) -> frozenset[Key]:
        """Place anew what must be; return the routers whose gateways changed."""
        before, troubles = self.placement, self.troubles
        hosts, needs = gateways(self._cluster, state.nodes), tuple(router_needs(state.inventory))
        barred = barred_gateways(needs, hosts, before, sight.partitions, sight.active_gateways)
        last, carriers = sight.gateways.last, sight.active_gateways
        scheduled = schedule(
            needs, hosts, before, excluded=last, unfit=sight.unhealthy, carriers=carriers, barred=barred
        )
        there = scheduled.placement.routers.keys()
        self._unsettled &= there
        self._memories = {name: memory for name, memory in self._memories.items() if name in there}
        self._note_unpaired(before, scheduled.placement, barred, sight)
        placed = with_partitions(scheduled.placement, hosts, barred, sight.partitions)
        self.placement = self._decide(state, placed, sight, there)
        changed = dirty_by_placement(before, self.placement) | watched_networks(state.inventory, before, self.placement)
        self._unplaced = {
            Key("Router", router_of(unplaced.router)): ObjectProblem("unplaced", unplaced.detail)
            for unplaced in scheduled.unplaced
        }
        if changed:
            self._events.emit(PLACEMENT_CHANGED, routers=len(changed), first=str(min(changed)))
        self._dead_hops.watch(state.inventory)
        return changed | self._update_routes(state, sight) | (troubles.keys() ^ self.troubles.keys())

    def _update_routes(self, state: DeclaredState, sight: Observation) -> frozenset[Key]:
        """Take out the next hops that died, and back those that answer again; return the routers that changes."""
        workload = partial(observed_workload_state, state, sight.gateways.dead, time.time())
        changed = self._dead_hops.update(sight.active_gateways, sight.measured, workload, sight.now_s)
        if changed:
            self.placement = replace(self.placement, unreachable_hops=self._dead_hops.withdrawn)
        out = self._dead_hops.troubles(state)
        keys = self._unplaced.keys() | out.keys()
        self.troubles = {key: (*filter(None, (self._unplaced.get(key),)), *out.get(key, ())) for key in keys}
        return changed

    def reevaluate(self, state: DeclaredState, sight: Observation) -> frozenset[Key]:
        """Decide again where something moved, or waits; nothing that is declared has changed since `update`."""
        seen = self._seen
        if (
            seen is None
            or seen.gateways.last != sight.gateways.last
            or seen.unhealthy != sight.unhealthy
            or format_partitions(sight.partitions) != self.placement.partitioned
        ):
            return self.update(state, sight)
        same_health = seen.gateways.healthy_since_s.keys() == sight.gateways.healthy_since_s.keys()
        if same_health and seen.gateways.dead == sight.gateways.dead:
            names = self._unsettled | {
                name for name, carrier in sight.active_gateways.items() if seen.active_gateways.get(name) != carrier
            }
        else:
            names = set(self.placement.routers)
        before = self.placement
        self.placement = self._decide(state, before, sight, names)
        names = self._with_shared_order(names)
        moved = frozenset(Key("Router", router_of(name)) for name in names if _differs(before, self.placement, name))
        return moved | self._update_routes(state, sight)

    def _decide(self, state: DeclaredState, placed: Placement, sight: Observation, names: Collection[str]) -> Placement:
        self._seen = sight
        if not names:
            return placed
        routers, homes, requests = dict(placed.routers), dict(placed.preferred), dict(placed.requests)
        self._lists = shared_orders(state.inventory)
        names = self._with_shared_order(names)
        for group in as_groups(
            router_states(self._cluster, state, placed, sight.active_gateways, names, sight.unhealthy)
        ):
            # Once for legs that share an order.
            memories = (self._memories.get(each.name) for each in group)
            verdict = decide(merge_group(group), next(filter(None, memories), None), sight.gateways, sight.now_s)
            for router in group:
                name = router.name
                self._memories[name] = verdict.memory
                homes[name] = verdict.preferred
                # Whom it was asked to go to may not be good just now: what was asked stays open until it is.
                if (
                    not router.requested
                    or verdict.preferred != router.requested
                    or verdict.order[0] == router.requested
                ):
                    requests[name] = state.homes[name].request if name in state.homes else 0
                if verdict.order != router.order:
                    routers[name] = renumbered(routers[name], verdict.order)
                if verdict.cause is not None:
                    self._moves[name] = (verdict.order[0], verdict.cause, sight.now_s)
                    if verdict.cause in PLANNED_CAUSES and router.active not in (None, verdict.order[0]):
                        self.waiting_moves.add(Move(name, router.active or "", verdict.order[0]))
                settled = verdict.order[0] == verdict.preferred == router.active
                (self._unsettled.discard if settled else self._unsettled.add)(name)
        return replace(placed, routers=routers, preferred=homes, requests=requests)

    def _note_unpaired(
        self, before: Placement, after: Placement, barred: Mapping[str, frozenset[str]], sight: Observation
    ) -> None:
        """Remember the moves that follow from a first gateway's having been taken out."""
        for router, gone in barred.items():
            first = after.first(router)
            was = before.first(router)
            if was in gone and first:
                self._moves[router] = (first, Cause.UNPAIRED, sight.now_s)
                self._memories[router] = FailbackState(changed_s=sight.now_s)

    def _with_shared_order(self, legs: Collection[str]) -> set[str]:
        """Return legs with all that share an order with one of them."""
        return {each for leg in legs for each in self._lists.get(leg, (leg,))}


def _differs(one: Placement, other: Placement, router: str) -> bool:
    return (one.routers.get(router), one.preferred_gateway(router), one.requests.get(router)) != (
        other.routers.get(router),
        other.preferred_gateway(router),
        other.requests.get(router),
    )


def router_states(
    cluster: Cluster,
    state: DeclaredState,
    placement: Placement,
    carriers: Mapping[str, str | None],
    names: Collection[str],
    unfit: Mapping[str, frozenset[str]],
) -> list[RouterState]:
    """Return those of the named routers that have gateways, as they are and as they are wanted."""
    hosts = gateways(cluster, state.nodes)
    found = []
    needs = tuple(router_needs(state.inventory, names))
    barred = barred_gateways(needs, hosts, placement, parse_partitions(placement.partitioned), carriers)
    for need in needs:
        order = tuple(name for name, _ in placement.routers.get(need.name, ()))
        spec = state.inventory.spec(Router, router_of(need.name))
        if not order or spec is None:
            continue
        asked = state.homes.get(need.name)
        if asked is not None and asked.request == placement.requests.get(need.name, 0):
            asked = None
        found.append(
            RouterState(
                name=need.name,
                order=order,
                eligible=frozenset(host.name for host in hosts if is_eligible(host, need))
                - barred.get(need.name, frozenset()),
                barred=barred.get(need.name, frozenset()),
                unhealthy=unfit.get(need.name, frozenset()),
                preferred=placement.preferred_gateway(need.name),
                requested=asked.gateway if asked else "",
                requested_cause=asked.cause if asked else Cause.MOVE,
                active=carriers.get(need.name),
                failback=Failback(spec.gateways.failback),
                delay_s=float(spec.gateways.failback_delay_s or DEFAULT_DELAY_S),
                count=need.count,
                mode=spec.gateways.mode,
                pinned=is_pinned(spec),
                together=need.together,
                apart=need.apart,
            )
        )
    return found


def gateways(cluster: Cluster, nodes: Mapping[str, NodeRecord]) -> tuple[Gateway, ...]:
    """Return the hosts that may carry routers."""
    found = []
    for host in cluster.hosts:
        if Role.GATEWAY in host.roles:
            node = nodes.get(host.name)
            physnets = node.physnets if node is not None and node.physnets else host.physnets
            found.append(Gateway(name=host.name, physnets=physnets, zone=host.zone, weight=host.weight))
    return tuple(found)


def router_needs(inventory: InventoryView, names: Collection[str] | None = None) -> Iterable[RouterNeed]:
    """Yield what each of the named legs (None: all) needs."""
    declared = inventory.of_kind("Router")
    for name in declared if names is None else {router_of(leg) for leg in names}:
        spec = declared[name].spec if name in declared else None
        if not isinstance(spec, Router) or spec.external is None:
            continue
        inward = inventory.physnets_of(name)
        for leg, network in zip(gateway_port_names(name, spec), gateway_port_networks(spec), strict=True):
            external = inventory.spec(ExternalNetwork, network)
            if external is not None and (names is None or leg in names):
                yield RouterNeed(
                    name=leg,
                    physnet=external.physnet,
                    count=spec.gateways.count,
                    zones=frozenset(spec.gateways.zones),
                    inward=inward,
                    together=external.physnet if spec.gateways.mode == SHARED else "",
                    pinned=is_pinned(spec),
                    apart=name if spec.gateways.mode == ACTIVE_ACTIVE else "",
                    requirements=requirements_of(spec, network, external, inward),
                )


def health_requirements(inventory: InventoryView) -> dict[str, Requirements]:
    """Return, by leg, what its gateway must measure well; legs that share an order need what any of them does."""
    found: dict[str, Requirements] = {}
    together: dict[str, Requirements] = {}
    legs = [
        (need.name, need.together, need.requirements)
        for need in router_needs(inventory)
        if need.requirements is not None
    ]
    for _, shared, need in legs:
        if shared:
            together[shared] = together.get(shared, need) | need
    for leg, shared, need in legs:
        found[leg] = together[shared] if shared else need
    return found


def shared_orders(inventory: InventoryView) -> dict[str, tuple[str, ...]]:
    """Return, for each leg that shares an order, all that do, itself included."""
    found: dict[str, list[str]] = {}
    for need in router_needs(inventory):
        if need.together:
            found.setdefault(need.together, []).append(need.name)
    return {leg: tuple(sorted(legs)) for legs in found.values() for leg in legs}


def placement_in_nb(inventory: InventoryView, index: NbIndex) -> Placement:
    """Return the placement that NB holds for our routers' legs, most wanted first, and their homes."""
    routers, homes, requests, vacant, silent = {}, {}, {}, set(), {}
    for name, declared in inventory.of_kind("Router").items():
        legs = gateway_port_names(name, declared.spec) if isinstance(declared.spec, Router) else ()
        for row in list(index.rows_of(Key("Router", name))):
            leg = row.columns["name"] if row.table == "HA_Chassis_Group" else ""
            if leg not in legs:
                continue
            rows = (index.row("HA_Chassis", uuid) for uuid in row.columns.get("ha_chassis", ()))
            members = [(each.columns["chassis_name"], each.columns["priority"]) for each in rows if each]
            real = [member for member in members if member[0] != VACANT]
            if real:
                routers[leg] = tuple(sorted(real, key=lambda member: (-member[1], member[0])))
            if len(real) < len(members):
                vacant.add(leg)
            if row.columns["external_ids"].get(PREFERRED_KEY):
                homes[leg] = row.columns["external_ids"][PREFERRED_KEY]
                requests[leg] = _number(row.columns["external_ids"].get(PREFERRED_REQUEST_KEY, ""))
            if out := row.columns["external_ids"].get(UNREACHABLE_HOPS_KEY):
                silent[leg] = frozenset(out.split())
    apart = partitions_in_nb(inventory, index)
    return Placement(
        routers=routers,
        preferred=homes,
        requests=requests,
        vacant=frozenset(vacant),
        partitioned=apart,
        unreachable_hops=silent,
    )


def _number(text: str) -> int:
    return int(text) if text.isascii() and text.isdigit() else 0
