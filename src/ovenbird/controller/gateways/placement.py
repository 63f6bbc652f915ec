"""Runs the placement decision (`ovenbird.plan.gateways.decision`) in the active controller. It decides nothing itself.

Traffic follows the priority order in NB, so a newly elected controller always starts from that order. Each router's
preferred gateway is stored with it (docs/adr/0004-gateway-intent.md).
"""

import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from typing import NamedTuple

from ovenbird.controller import events as names
from ovenbird.controller.events import Events
from ovenbird.controller.gateways.partition import partitions_in_nb, watched_networks, watched_pairs_in_nb
from ovenbird.controller.gateways.planned_move import PlannedMove
from ovenbird.controller.gateways.view import GatewayView
from ovenbird.controller.store.problems import ObjectProblem
from ovenbird.controller.store.store import Store
from ovenbird.model.cluster import ChassisNames
from ovenbird.model.objects.kinds import Key, Router
from ovenbird.ovsdb import Transaction
from ovenbird.plan.gateways import decision
from ovenbird.plan.gateways.decision import Event, HealthChanged, PairChanged, RouteChanged
from ovenbird.plan.gateways.foreign.lists import PRIORITY_KEY, Edit
from ovenbird.plan.gateways.foreign.states import FOREIGN_KIND
from ovenbird.plan.gateways.health.assessment import Assessment
from ovenbird.plan.gateways.health.sessions import RETURN_S
from ovenbird.plan.gateways.order import waiting_moves
from ovenbird.plan.gateways.order.orders import Orders, Promotion
from ovenbird.plan.gateways.order.priorities import PENDING_S
from ovenbird.plan.gateways.order.rebalance import Move
from ovenbird.plan.gateways.routes.ecmp import installed
from ovenbird.plan.gateways.values import Cause
from ovenbird.plan.northbound.dirty import dirty_by_placement
from ovenbird.plan.northbound.earlier_orders import EARLIER_ORDERS, earlier_in_nb
from ovenbird.plan.northbound.view import NbIndex
from ovenbird.plan.objects.gateway_ports import gateway_port_names, router_of
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.rows import (
    PREFERRED_KEY,
    PREFERRED_REQUEST_KEY,
    UNREACHABLE_HOPS_KEY,
    VACANT,
    Columns,
    Placement,
)


class Decided(NamedTuple):
    """The result of a decision."""

    changed: frozenset[Key]
    """The objects whose rows or problems have changed."""
    is_urgent: bool
    """Whether a router is down until the decision has reached the chassis."""


class GatewayPlacement:
    """Feeds the decision with snapshots, and tells the reconciler what to write."""

    def __init__(
        self,
        store: Store,
        view: GatewayView,
        events: Events,
        request_confirmation: Callable[[], None],
        planned_move: PlannedMove,
    ) -> None:
        """`request_confirmation` asks all chassis to confirm nb_cfg."""
        self._planned_move = planned_move
        self._store = store
        self._view = view
        self._events = events
        self._request_confirmation = request_confirmation
        self._promotions: dict[str, tuple[Promotion, float]] = {}
        """Gateway port -> its last change of the first gateway, and when that was due to be written."""
        self.troubles: dict[Key, tuple[ObjectProblem, ...]] = {}
        """Routers that have no eligible gateway, a withdrawn route, or a list that their owner keeps overwriting."""

    @property
    def orders(self) -> Orders:
        """The result of the last decision."""
        return self._view.state.orders

    @property
    def has_new_ports(self) -> bool:
        """Whether the routers, or the lists of the foreign ones, have changed since the last decision."""
        return self._view.ports is not self.orders.ports

    def take_over(self, index: NbIndex) -> None:
        """Resume from the placement in NB."""
        inventory = self._store.inventory
        chassis_names = self._store.cluster.chassis_names
        in_nb = placement_in_nb(inventory, index, chassis_names)
        watched = watched_pairs_in_nb(inventory, index, chassis_names)
        self._view.state = decision.take_over(self._with_latest_readiness(), in_nb, watched, time.monotonic())
        self._promotions.clear()
        self.troubles = {}

    def step_down(self) -> None:
        """Forget the gateways' health, which nothing keeps up to date any longer."""
        self._view.state = replace(self._view.state, assessment=Assessment())

    def decide(self) -> Decided:
        """Decide again."""
        now_s = time.monotonic()
        before, were_dead = self.orders.placement, self.orders.dead
        self._view.state, decided = decision.decide(self._with_latest_readiness(), self._view.snapshot(), now_s)
        if decided.needs_confirmation:
            self._request_confirmation()
        is_emergency = waiting_moves.has_emergency(self.orders, decided.promotions)
        if is_emergency:
            self._planned_move.cut_short()
        if is_emergency or self.orders.dead - were_dead:
            self._planned_move.note_computing(self._view.names)
        for event in decided.events:
            self._emit(event)
        self._promotions |= {promotion.port: (promotion, now_s) for promotion in decided.promotions}
        for port in self._promotions.keys() - self.orders.ports.groups.keys():
            del self._promotions[port]

        after = self.orders.placement
        changed = dirty_by_placement(before, after) | watched_networks(self._store.inventory, before, after)
        if changed:
            self._events.emit(names.PLACEMENT_CHANGED, routers=len(changed), first=str(min(changed)))
        rerouted = {Key("Router", router_of(event.port)) for event in decided.events if isinstance(event, RouteChanged)}
        recorded = {EARLIER_ORDERS} if before.earlier != after.earlier else set()
        return Decided(changed | rerouted | recorded | self._update_troubles(), is_urgent=is_emergency)

    def cause(self, port: str, gateway: str) -> Cause | None:
        """Return why a port was recently moved to a gateway, or None. Each cause is returned only once."""
        if port not in self._promotions or self._promotions[port][0].gateway != gateway:
            return None
        promotion, at_s = self._promotions.pop(port)
        is_recent = port in self.orders.waiting or time.monotonic() - at_s < PENDING_S
        return promotion.cause if is_recent else None

    def ports_awaiting_sessions(self) -> frozenset[str]:
        """Return the ports whose planned move waits for BFD between the senders and the new gateway."""
        if not self.orders.waiting:
            return frozenset()
        now_s, reports, since_s = time.monotonic(), self._view.reports(), self._view.latest_readiness.healthy_since_s
        return frozenset(
            port
            for port, move in self.orders.waiting.items()
            # Looking up the senders reads every HA chassis group, so it is done only after a return.
            if move.after in since_s and now_s - since_s[move.after] < RETURN_S
            if waiting_moves.awaits_sessions(move, self._view.senders({port}), reports, now_s - since_s[move.after])
        )

    def begin_moves(self, held: Collection[str]) -> tuple[Move, ...]:
        """Remove and return the next batch of planned moves, except those of the ports in `held`."""
        orders, moves = waiting_moves.begin_batch(self.orders, held)
        self._view.state = replace(self._view.state, orders=orders)
        for port in self._promotions.keys() & {move.router for move in moves}:
            self._promotions[port] = self._promotions[port][0], time.monotonic()
        return moves

    def waiting_routers(self) -> frozenset[Key]:
        """Return the declared routers whose planned move has not begun. Their NB rows must not be written yet."""
        return frozenset(Key("Router", name) for name in waiting_moves.waiting_routers(self.orders))

    def pending_edits(self) -> tuple[Edit, ...]:
        """Return the edits of foreign routers' lists to write now."""
        return (*waiting_moves.due_edits(self.orders), *self._view.foreign.unlinked_group_edits())

    def note_written(self, edits: Collection[Edit]) -> None:
        """Record that these edits were committed."""
        orders = waiting_moves.after_write(self.orders, edits, time.monotonic())
        self._view.state = replace(self._view.state, orders=orders)

    def _with_latest_readiness(self) -> decision.State:
        return replace(self._view.state, readiness=self._view.latest_readiness)

    def _emit(self, event: Event) -> None:
        emit = self._events.emit
        match event:
            case HealthChanged():
                name = names.GATEWAY_FIT if event.is_healthy else names.GATEWAY_UNFIT
                emit(name, gateway=event.gateway, physnet=event.physnet, why=event.why)
            case PairChanged(is_apart=True):
                emit(names.GATEWAYS_APART, gateways=sorted(event.pair), why=event.why.why.value, lost=event.why.lost)
            case PairChanged():
                emit(names.GATEWAYS_TOGETHER, gateways=sorted(event.pair), why=event.why.why.value)
            case RouteChanged():
                emit(names.ROUTE_OUT if event.is_withdrawn else names.ROUTE_BACK, router=event.port, via=event.via)

    def _update_troubles(self) -> set[Key]:
        """Collect the routers' problems again, and return the routers for which they have changed."""
        before = self.troubles
        self.troubles = {}
        for key, problem in _problems(self.orders, self._store.inventory):
            if problem not in self.troubles.get(key, ()):
                self.troubles[key] = (*self.troubles.get(key, ()), problem)
        return {key for key, _ in before.items() ^ self.troubles.items()}


def _problems(orders: Orders, inventory: InventoryView) -> Iterator[tuple[Key, ObjectProblem]]:
    details = {router_of(unplaced.router): unplaced.detail for unplaced in orders.unplaced}
    for router, detail in details.items():
        yield Key("Router", router), ObjectProblem("unplaced", detail)
    for port, dead in sorted(orders.placement.unreachable_hops.items()):
        if (spec := inventory.spec(Router, router_of(port))) is not None:
            for detail in _withdrawn_routes(spec, dead):
                yield Key("Router", router_of(port)), ObjectProblem("next_hop_silent", detail)
    for name, foreign in orders.ports.foreign.items():
        for detail in orders.lists[foreign.gateways.uuid].problems:
            yield Key(FOREIGN_KIND, name), ObjectProblem("disputed", detail)


def _withdrawn_routes(spec: Router, dead: frozenset[str]) -> Iterator[str]:
    routes = [(route.to, route.via) for route in spec.routes]
    remaining = installed(routes, dead)
    for to, via in routes:
        if (to, via) not in remaining:
            others = " and ".join(other for prefix, other in remaining if prefix == to)
            yield f"the route to {to} via {via} is withdrawn: {via} does not respond, so traffic uses {others}"


def placement_in_nb(inventory: InventoryView, index: NbIndex, chassis_names: ChassisNames) -> Placement:
    """Read our gateway ports' placement from NB: their gateways by descending priority, and the preferred ones."""
    routers, preferred, requests, withdrawn = {}, {}, {}, {}
    vacant = set()
    for port, group in _groups_in_nb(inventory, index):
        rows = (index.row("HA_Chassis", uuid) for uuid in group.get("ha_chassis", ()))
        members = [(chassis_names.host(row.columns["chassis_name"]), row.columns["priority"]) for row in rows if row]
        gateways = [(host, priority) for host, priority in members if host != VACANT]
        if gateways:
            routers[port] = tuple(sorted(gateways, key=lambda member: (-member[1], member[0])))
        if len(gateways) < len(members):
            vacant.add(port)
        stored: Mapping[str, str] = group["external_ids"]
        if stored.get(PREFERRED_KEY):
            preferred[port] = stored[PREFERRED_KEY]
            requests[port] = _number(stored.get(PREFERRED_REQUEST_KEY, ""))
        if hops := stored.get(UNREACHABLE_HOPS_KEY):
            withdrawn[port] = frozenset(hops.split())
    return Placement(
        routers=routers,
        preferred=preferred,
        requests=requests,
        vacant=frozenset(vacant),
        partitioned=partitions_in_nb(inventory, index),
        unreachable_hops=withdrawn,
        earlier=earlier_in_nb(index),
    )


def _groups_in_nb(inventory: InventoryView, index: NbIndex) -> Iterator[tuple[str, Columns]]:
    """Yield each declared gateway port that has an HA chassis group, with that group."""
    for name, declared in inventory.of_kind("Router").items():
        ports = gateway_port_names(name, declared.spec) if isinstance(declared.spec, Router) else ()
        for row in list(index.rows_of(Key("Router", name))):
            if row.table == "HA_Chassis_Group" and row.columns["name"] in ports:
                yield row.columns["name"], row.columns


def _number(text: str) -> int:
    return int(text) if text.isascii() and text.isdigit() else 0


def add_edits(txn: Transaction, edits: Iterable[Edit]) -> None:
    """Add the operations of edits. Those for a row that its owner has changed meanwhile have no effect."""
    for edit in edits:
        before, after = edit.before, edit.after
        if after is None:
            txn.mutate(edit.gateways.table, edit.gateways.column, "delete", [before.uuid], uuid=edit.gateways.uuid)
            continue
        as_read = [
            ("_uuid", "==", before.uuid),
            ("chassis_name", "==", before.chassis_name),
            ("priority", "==", before.priority),
        ]
        txn.mutate(before.table, "external_ids", "delete", [PRIORITY_KEY], where=as_read)
        if after.mark:
            txn.mutate(before.table, "external_ids", "insert", {PRIORITY_KEY: after.mark}, where=as_read)
        txn.update(before.table, {"chassis_name": after.chassis_name, "priority": after.priority}, where=as_read)
