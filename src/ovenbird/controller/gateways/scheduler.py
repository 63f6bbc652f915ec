"""Schedules routers on gateways in the active controller.

Traffic follows the priority order in NB, so a newly elected controller always starts from that order. Each router's
preferred gateway is stored with it (docs/adr/0004-gateway-intent.md).

The gateways come from the cluster configuration. An agent's report can narrow down its host's physical networks, but an
empty report removes nothing: the agent may still be starting, and unknown does not mean down.
"""

from __future__ import annotations

import math
import time
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial

from ovenbird.controller.events import PLACEMENT_CHANGED, Events
from ovenbird.controller.gateways.next_hops import BoundPorts, DeadHops, observed_workload_state
from ovenbird.controller.gateways.partition import (
    barred_gateways,
    partitions_in_nb,
    watched_networks,
    watched_pairs_in_nb,
    with_partitions,
)
from ovenbird.controller.gateways.waiting_moves import WaitingMoves
from ovenbird.controller.store.problems import ObjectProblem
from ovenbird.controller.store.records import NodeRecord
from ovenbird.controller.store.state import DeclaredState
from ovenbird.model.cluster import ChassisNames, Cluster, Role
from ovenbird.model.objects.kinds import ExternalNetwork, Key, Router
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
from ovenbird.plan.gateways.hysteresis import HoldDown
from ovenbird.plan.gateways.next_hops import requirements_of
from ovenbird.plan.gateways.partition import Pair, Partition, format_partitions, parse_partitions
from ovenbird.plan.gateways.placement import RouterNeed, is_eligible, renumbered, schedule
from ovenbird.plan.gateways.rebalance import Move
from ovenbird.plan.northbound.dirty import dirty_by_placement
from ovenbird.plan.northbound.view import NbIndex
from ovenbird.plan.objects.gateway_ports import (
    ACTIVE_ACTIVE,
    SHARED,
    gateway_port_names,
    gateway_port_networks,
    is_pinned,
    router_of,
)
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.rows import (
    PREFERRED_KEY,
    PREFERRED_REQUEST_KEY,
    UNREACHABLE_HOPS_KEY,
    VACANT,
    Gateway,
    Placement,
)

DEFAULT_DELAY_S = 60
"""Default of `failback_delay_s`."""

PLANNED_CAUSES = frozenset({Cause.MOVE, Cause.REBALANCE, Cause.DRAIN, Cause.FAILBACK})
"""Causes of a move away from a working gateway. An unhealthy or dead gateway cannot keep forwarding during a move."""


@dataclass(frozen=True, slots=True)
class Observation:
    """The observed state of all gateways at one moment."""

    gateways: Gateways
    active_gateways: Mapping[str, str | None]
    """Router -> its active gateway; None if unknown."""
    now_s: float
    unhealthy: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """Gateway port -> the gateways that are unhealthy for it. Ports without such gateways are omitted."""
    partitions: Mapping[Pair, Partition] = field(default_factory=dict)
    """Pairs of gateways that must not share an HA chassis group."""
    measured: Mapping[str, Measured] = field(default_factory=dict)
    """Gateway -> its agent's measurements."""
    bound: BoundPorts = lambda: None
    has_waiting_moves: bool = False
    """Whether planned moves, also of foreign routers, keep changes of HA chassis groups out of NB."""


class GatewayScheduler:
    """Holds the current placement, and the routers that have no eligible gateway."""

    def __init__(self, cluster: Cluster, events: Events) -> None:
        self._cluster = cluster
        self._events = events
        self._memories: dict[str, FailbackState] = {}
        self._seen: Observation | None = None
        self._unsettled: set[str] = set()
        """Routers that may move later: they are not on their preferred gateway, or not active on their first one."""
        self.placement = Placement()
        self._dead_hops = DeadHops(events, HoldDown.of(cluster.gateways))
        self.troubles: dict[Key, tuple[ObjectProblem, ...]] = {}
        """Routers that have no eligible gateway, or a withdrawn route."""
        self._unplaced: dict[Key, ObjectProblem] = {}
        self._lists: dict[str, tuple[str, ...]] = {}
        """Gateway port -> the ports that share its priority order."""
        self._recovered: frozenset[Pair] = frozenset()
        """Pairs whose partition has ended, but which may not share their routers' groups in NB yet.

        Their BFD session must stay up until then. A gateway that is paused for a move could not enable it again.
        """
        self._moves: dict[str, tuple[str, Cause, float]] = {}
        """Router -> the gateway that was last given the highest priority, with the cause and the time."""
        self.waiting_moves = WaitingMoves()
        """Gateway ports that must leave a working gateway, which can be done without packet loss."""

    def take_over(self, state: DeclaredState, index: NbIndex, observed: Observation) -> None:
        """Resume from the placement in NB."""
        self._memories.clear()
        self._unsettled.clear()
        self._moves.clear()
        self.waiting_moves.clear()
        self.placement = placement_in_nb(state.inventory, index, self._cluster.chassis_names)
        self._dead_hops.restore(self.placement.unreachable_hops)
        # The previous controller may have had a move waiting. Only the next evaluation knows whether this one has.
        self._recovered = watched_pairs_in_nb(state.inventory, index, self._cluster.chassis_names)
        self.update(state, replace(observed, has_waiting_moves=True))

    def cause(self, router: str, gateway: str, now_s: float) -> Cause | None:
        """Return why a router was recently moved to a gateway, or None. Each cause is returned only once."""
        target, cause, at_s = self._moves.get(router, ("", Cause.MOVE, -math.inf))
        if target != gateway:
            return None
        del self._moves[router]
        return cause if now_s - at_s < PENDING_S else None

    def take_waiting_moves(self, held: Collection[str] = ()) -> tuple[Move, ...]:
        """Remove and return the next batch of planned moves, except those of the ports in `held`."""
        return self.waiting_moves.take(self.placement.first, held)

    def update(self, state: DeclaredState, observed: Observation) -> frozenset[Key]:
        """Recompute the placement, and return the routers whose gateways changed."""
        before, troubles = self.placement, self.troubles
        hosts, needs = gateways(self._cluster, state.nodes), tuple(router_needs(state.inventory))
        barred = barred_gateways(
            needs, hosts, before, observed.partitions, observed.active_gateways, observed.unhealthy
        )
        last, active_gateways = observed.gateways.last, observed.active_gateways
        scheduled = schedule(
            needs,
            hosts,
            before,
            excluded=last,
            unhealthy=observed.unhealthy,
            active_gateways=active_gateways,
            barred=barred,
        )
        there = scheduled.placement.routers.keys()
        self._unsettled &= there
        self._memories = {name: memory for name, memory in self._memories.items() if name in there}
        self._note_unpaired(before, scheduled.placement, barred, observed)
        ended = frozenset(parse_partitions(before.partitioned).keys() - observed.partitions.keys())
        self._recovered = ended | self._recovered if observed.has_waiting_moves else ended
        placed = with_partitions(scheduled.placement, hosts, barred, observed.partitions, self._recovered)
        self.placement = self._decide(state, placed, observed, there)
        changed = dirty_by_placement(before, self.placement) | watched_networks(state.inventory, before, self.placement)
        self._unplaced = {
            Key("Router", router_of(unplaced.router)): ObjectProblem("unplaced", unplaced.detail)
            for unplaced in scheduled.unplaced
        }
        if changed:
            self._events.emit(PLACEMENT_CHANGED, routers=len(changed), first=str(min(changed)))
        self._dead_hops.watch(state.inventory)
        return changed | self._update_routes(state, observed) | (troubles.keys() ^ self.troubles.keys())

    def _update_routes(self, state: DeclaredState, observed: Observation) -> frozenset[Key]:
        """Withdraw routes with dead next hops, restore recovered ones, and return the affected routers."""
        workload = partial(observed_workload_state, state, observed.gateways.dead, observed.bound, time.time())
        changed = self._dead_hops.update(observed.active_gateways, observed.measured, workload, observed.now_s)
        if changed:
            self.placement = replace(self.placement, unreachable_hops=self._dead_hops.withdrawn)
        withdrawn = self._dead_hops.troubles(state)
        keys = self._unplaced.keys() | withdrawn.keys()
        self.troubles = {key: (*filter(None, (self._unplaced.get(key),)), *withdrawn.get(key, ())) for key in keys}
        return changed

    def reevaluate(self, state: DeclaredState, observed: Observation) -> frozenset[Key]:
        """Reevaluate routers that moved or may move. The desired state must be unchanged since `update`."""
        seen = self._seen
        if (
            seen is None
            or seen.gateways.last != observed.gateways.last
            or seen.unhealthy != observed.unhealthy
            or format_partitions(observed.partitions) != self.placement.partitioned
            or (self._recovered and not observed.has_waiting_moves)
        ):
            return self.update(state, observed)
        if seen.gateways.obstacles == observed.gateways.obstacles:
            names = self._unsettled | {
                name for name, active in observed.active_gateways.items() if seen.active_gateways.get(name) != active
            }
        else:
            names = set(self.placement.routers)
        before = self.placement
        self.placement = self._decide(state, before, observed, names)
        names = self._with_shared_order(names)
        moved = frozenset(Key("Router", router_of(name)) for name in names if _differs(before, self.placement, name))
        return moved | self._update_routes(state, observed)

    def _decide(
        self, state: DeclaredState, placed: Placement, observed: Observation, names: Collection[str]
    ) -> Placement:
        self._seen = observed
        if not names:
            return placed
        routers, preferred, requests = dict(placed.routers), dict(placed.preferred), dict(placed.requests)
        self._lists = shared_orders(state.inventory)
        names = self._with_shared_order(names)
        for group in as_groups(
            router_states(self._cluster, state, placed, observed.active_gateways, names, observed.unhealthy)
        ):
            # Decide once for all gateway ports that share an order.
            memory = next(filter(None, (self._memories.get(each.name) for each in group)), None)
            if memory is not None and any(each.name in self.waiting_moves.ports for each in group):
                memory = replace(memory, changed_s=observed.now_s)  # NB does not have the new order yet
            decision = decide(merge_group(group), memory, observed.gateways, observed.now_s)
            for router in group:
                name = router.name
                self._memories[name] = decision.memory
                if name in self.waiting_moves.ports and name in self._moves:
                    self._moves[name] = (*self._moves[name][:2], observed.now_s)
                preferred[name] = decision.preferred
                # The requested gateway may be unhealthy. The request stays pending until it recovers.
                if (
                    not router.requested
                    or decision.preferred != router.requested
                    or decision.order[0] == router.requested
                ):
                    requests[name] = state.homes[name].request if name in state.homes else 0
                if decision.order != router.order:
                    routers[name] = renumbered(routers[name], decision.order)
                if decision.cause is not None:
                    self._moves[name] = (decision.order[0], decision.cause, observed.now_s)
                    if decision.cause in PLANNED_CAUSES and router.active not in (None, decision.order[0]):
                        self.waiting_moves.add(Move(name, router.active or "", decision.order[0]))
                settled = decision.order[0] == decision.preferred == router.active
                (self._unsettled.discard if settled else self._unsettled.add)(name)
        return replace(placed, routers=routers, preferred=preferred, requests=requests)

    def _note_unpaired(
        self, before: Placement, after: Placement, barred: Mapping[str, frozenset[str]], observed: Observation
    ) -> None:
        """Record the moves that result from removing a router's first gateway from its group."""
        for router, gone in barred.items():
            first = after.first(router)
            was = before.first(router)
            if was in gone and first:
                cause = Cause.UNFIT if was in observed.unhealthy.get(router, ()) else Cause.UNPAIRED
                self._moves[router] = (first, cause, observed.now_s)
                self._memories[router] = FailbackState(changed_s=observed.now_s)

    def _with_shared_order(self, ports: Collection[str]) -> set[str]:
        """Return these gateway ports and all that share an order with one of them."""
        return {each for port in ports for each in self._lists.get(port, (port,))}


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
    active_gateways: Mapping[str, str | None],
    names: Collection[str],
    unhealthy: Mapping[str, frozenset[str]],
) -> list[RouterState]:
    """Return the current and desired state of each named router that has gateways."""
    hosts = gateways(cluster, state.nodes)
    found = []
    needs = tuple(router_needs(state.inventory, names))
    barred = barred_gateways(
        needs, hosts, placement, parse_partitions(placement.partitioned), active_gateways, unhealthy
    )
    for need in needs:
        order = tuple(name for name, _ in placement.routers.get(need.name, ()))
        spec = state.inventory.spec(Router, router_of(need.name))
        if not order or spec is None:
            continue
        requested = state.homes.get(need.name)
        if requested is not None and requested.request == placement.requests.get(need.name, 0):
            requested = None
        found.append(
            RouterState(
                name=need.name,
                order=order,
                eligible=frozenset(host.name for host in hosts if is_eligible(host, need))
                - barred.get(need.name, frozenset()),
                barred=barred.get(need.name, frozenset()),
                unhealthy=unhealthy.get(need.name, frozenset()),
                preferred=placement.preferred_gateway(need.name),
                requested=requested.gateway if requested else "",
                requested_cause=requested.cause if requested else Cause.MOVE,
                active=active_gateways.get(need.name),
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
    """Return the hosts that have the gateway role."""
    found = []
    for host in cluster.hosts:
        if Role.GATEWAY in host.roles:
            node = nodes.get(host.name)
            physnets = node.physnets if node is not None and node.physnets else host.physnets
            found.append(Gateway(name=host.name, physnets=physnets, zone=host.zone, weight=host.weight))
    return tuple(found)


def router_needs(inventory: InventoryView, names: Collection[str] | None = None) -> Iterable[RouterNeed]:
    """Yield the needs of the named gateway ports, or of all if `names` is None."""
    declared = inventory.of_kind("Router")
    for name in declared if names is None else {router_of(port) for port in names}:
        spec = declared[name].spec if name in declared else None
        if not isinstance(spec, Router) or spec.external is None:
            continue
        inward = inventory.physnets_of(name)
        for port, network in zip(gateway_port_names(name, spec), gateway_port_networks(spec), strict=True):
            external = inventory.spec(ExternalNetwork, network)
            if external is not None and (names is None or port in names):
                yield RouterNeed(
                    name=port,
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
    """Return the health requirements of each gateway port. Ports that share an order get the union of theirs."""
    found: dict[str, Requirements] = {}
    together: dict[str, Requirements] = {}
    ports = [
        (need.name, need.together, need.requirements)
        for need in router_needs(inventory)
        if need.requirements is not None
    ]
    for _, shared, need in ports:
        if shared:
            together[shared] = together.get(shared, need) | need
    for port, shared, need in ports:
        found[port] = together[shared] if shared else need
    return found


def shared_orders(inventory: InventoryView) -> dict[str, tuple[str, ...]]:
    """Map each gateway port that shares an order to all ports that share it, including itself."""
    found: dict[str, list[str]] = {}
    for need in router_needs(inventory):
        if need.together:
            found.setdefault(need.together, []).append(need.name)
    return {port: tuple(sorted(ports)) for ports in found.values() for port in ports}


def placement_in_nb(inventory: InventoryView, index: NbIndex, names: ChassisNames) -> Placement:
    """Read our gateway ports' placement from NB: their gateways by descending priority, and the preferred ones."""
    routers, preferred, requests, vacant, withdrawn = {}, {}, {}, set(), {}
    for name, declared in inventory.of_kind("Router").items():
        ports = gateway_port_names(name, declared.spec) if isinstance(declared.spec, Router) else ()
        for row in list(index.rows_of(Key("Router", name))):
            port = row.columns["name"] if row.table == "HA_Chassis_Group" else ""
            if port not in ports:
                continue
            rows = (index.row("HA_Chassis", uuid) for uuid in row.columns.get("ha_chassis", ()))
            members = [(names.host(each.columns["chassis_name"]), each.columns["priority"]) for each in rows if each]
            real = [member for member in members if member[0] != VACANT]
            if real:
                routers[port] = tuple(sorted(real, key=lambda member: (-member[1], member[0])))
            if len(real) < len(members):
                vacant.add(port)
            if row.columns["external_ids"].get(PREFERRED_KEY):
                preferred[port] = row.columns["external_ids"][PREFERRED_KEY]
                requests[port] = _number(row.columns["external_ids"].get(PREFERRED_REQUEST_KEY, ""))
            if hops := row.columns["external_ids"].get(UNREACHABLE_HOPS_KEY):
                withdrawn[port] = frozenset(hops.split())
    apart = partitions_in_nb(inventory, index)
    return Placement(
        routers=routers,
        preferred=preferred,
        requests=requests,
        vacant=frozenset(vacant),
        partitioned=apart,
        unreachable_hops=withdrawn,
    )


def _number(text: str) -> int:
    return int(text) if text.isascii() and text.isdigit() else 0
