"""Keeps the order of every gateway list up to date, and decides again only where the result may differ. Pure.

Declared and foreign routers take the same steps. They differ only in how their order is read and written.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace

from ovenbird.plan.gateways.foreign import states
from ovenbird.plan.gateways.foreign.lists import ForeignPort, GatewayList
from ovenbird.plan.gateways.foreign.states import ListState
from ovenbird.plan.gateways.health.partition import Pair, format_partitions, parse_partitions
from ovenbird.plan.gateways.order import earlier, priorities
from ovenbird.plan.gateways.order.assignment import Unplaced, renumbered
from ovenbird.plan.gateways.order.followers import Followers
from ovenbird.plan.gateways.order.members import (
    Conditions,
    choose_members,
    declared_state,
    foreign_state,
    with_missed,
    with_request,
)
from ovenbird.plan.gateways.order.priorities import FailbackState, OrderDecision, merge_group
from ovenbird.plan.gateways.order.rebalance import Move
from ovenbird.plan.gateways.ports import Ports
from ovenbird.plan.gateways.values import PLANNED_CAUSES, Cause, RouterState
from ovenbird.plan.objects.rows import Placement

RESTORE_WAIT_S = 15.0
"""Changing `manage_foreign_routers` restarts the agents. A restore waits this long for its target to be healthy."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Promotion:
    """A gateway has been given the highest priority for a gateway port."""

    port: str
    gateway: str
    cause: Cause


@dataclass(frozen=True, slots=True, kw_only=True)
class Orders:
    """The desired order of every gateway port, and what is kept between decisions."""

    placement: Placement = field(default_factory=Placement)
    """The priorities of the declared ports."""
    unplaced: tuple[Unplaced, ...] = ()
    lists: Mapping[str, ListState] = field(default_factory=dict)
    """The lists of the foreign ports, by UUID."""
    waiting: Mapping[str, Move] = field(default_factory=dict)
    """Port -> its planned move, which has not begun. NB must keep the port's old order until then."""
    memories: Mapping[str, FailbackState] = field(default_factory=dict)
    unsettled: frozenset[str] = frozenset()
    """The ports that time alone may move: their first gateway is not active, not the preferred one, or drained."""
    recovered: frozenset[Pair] = frozenset()
    """Pairs whose partition has ended, but which may not share their routers' groups in NB yet.

    Their BFD session must stay up until then. A gateway that is paused for a move could not enable it again.
    """
    conditions: Conditions | None = None
    """Those of the last decision; None if there has been none since this controller took over."""
    began_s: float = 0.0
    """When this controller took over."""
    awaited: frozenset[frozenset[str]] = frozenset()
    """For each list that waits: the hosts that have to confirm an nb_cfg."""
    is_unwritten: bool = False
    """Whether the next transaction in NB changes an order. It must increment nb_cfg too (`earlier`)."""

    @property
    def ports(self) -> Ports:
        """The gateway ports at the last decision."""
        return self.conditions.ports if self.conditions else Ports()

    @property
    def dead(self) -> frozenset[str]:
        """The gateways that were dead at the last decision."""
        return self.conditions.gateways.dead if self.conditions else frozenset()

    def order_of(self, port: str) -> tuple[str, ...]:
        """Return a port's gateways by descending priority."""
        if foreign := self.ports.foreign.get(port):
            return self.lists[foreign.gateways.uuid].order
        return tuple(gateway for gateway, _ in self.placement.routers.get(port, ()))

    def first(self, port: str) -> str:
        """Return the gateway on which a port should be active, or "" if it has none."""
        return next(iter(self.order_of(port)), "")


def advance(
    before: Orders, conditions: Conditions, followers: Followers, now_s: float
) -> tuple[Orders, tuple[Promotion, ...]]:
    """Return the orders under these conditions, and the ports whose first gateway they change."""
    orders = _with_members(before, conditions)
    due = _due_ports(before, conditions)
    if orders.placement is not before.placement:
        due |= conditions.ports.declared.keys()

    draft = _Draft(before, orders, conditions, followers, now_s)
    groups = conditions.ports.groups
    for first_port in sorted({groups[port][0] for port in due if port in groups}):
        if first_port in conditions.ports.foreign:
            draft.decide_foreign([conditions.ports.foreign[port] for port in groups[first_port]])
        elif first_port in orders.placement.routers:
            draft.decide_declared(groups[first_port])
    return _with_earlier(before, draft.result(), due), tuple(draft.promotions)


def _with_earlier(before: Orders, after: Orders, decided: Collection[str]) -> Orders:
    """Record the orders that a decision has replaced. The record is pruned only then, which saves a write."""
    conditions, stored = after.conditions, before.placement.earlier
    assert conditions is not None
    by_port, nb_cfg = dict(stored), conditions.nb_cfg
    if nb_cfg is None:
        return replace(after, placement=replace(after.placement, earlier=stored))
    if before.conditions is None or conditions.ports is not before.ports or nb_cfg < (before.conditions.nb_cfg or 0):
        groups = conditions.ports.groups  # a restored NB may also have a lower nb_cfg
        by_port = {port: one for port, one in stored.items() if port in groups and one and one[-1][0] <= nb_cfg}
    changed = {port: earlier.prolonged(by_port.get(port, ()), nb_cfg) for port in before.waiting}
    for port in conditions.ports.groups.keys() & decided - before.waiting.keys():
        if (replaced := _order_before(before, conditions.ports, port)) and replaced != after.order_of(port):
            changed[port] = earlier.with_change(by_port.get(port, ()), replaced, nb_cfg)
    if changed := {port: one for port, one in changed.items() if one and one != by_port.get(port)}:
        by_port = earlier.in_use(by_port, {nb_cfg, *conditions.confirmed.values()}) | changed
    return replace(
        after,
        placement=replace(after.placement, earlier=by_port),
        is_unwritten=after.is_unwritten or bool(changed.keys() - after.waiting.keys()),
    )


def _order_before(before: Orders, ports: Ports, port: str) -> tuple[str, ...]:
    if port in ports.foreign and port not in before.ports.foreign:
        return ports.foreign[port].gateways.order
    return before.order_of(port)


def _with_members(before: Orders, conditions: Conditions) -> Orders:
    """Choose the gateways of the declared ports again, if anything has changed that the choice depends on."""
    recovered = frozenset(parse_partitions(before.placement.partitioned).keys() - conditions.partitions.keys())
    # The previous controller may have had a move waiting. Only the first decision shows whether this one has.
    if before.waiting or before.awaited or before.conditions is None:
        recovered |= before.recovered
    has_same_inputs = before.conditions is not None and _member_inputs(before.conditions) == _member_inputs(conditions)
    if has_same_inputs and recovered == before.recovered:
        return before
    scheduled = choose_members(before.placement, conditions, recovered)
    return replace(before, placement=scheduled.placement, unplaced=scheduled.unplaced, recovered=recovered)


def _member_inputs(conditions: Conditions) -> object:
    return (
        conditions.ports.declared,
        conditions.hosts,
        conditions.gateways.ranked_last,
        conditions.avoided,
        _partition_inputs(conditions),
    )


def _partition_inputs(conditions: Conditions) -> object:
    """Return what decides which gateways are taken out of a list."""
    if not conditions.partitions:
        return None
    return (
        format_partitions(conditions.partitions),
        {pair for pair, partition in conditions.partitions.items() if partition.is_cut},
        conditions.senders,
        conditions.active,
        conditions.faults,
        set(conditions.gateways.seen_by),
    )


def _order_inputs(conditions: Conditions) -> object:
    return (
        conditions.gateways.ranked_last,
        conditions.gateways.drained,
        conditions.gateways.obstacles,
        conditions.avoided,
        conditions.faults,
        conditions.requests,
        conditions.trials,
        _partition_inputs(conditions),
    )


def _due_ports(before: Orders, conditions: Conditions) -> set[str]:
    """Return the ports whose order may change."""
    earlier = before.conditions
    if earlier is None or _order_inputs(earlier) != _order_inputs(conditions):
        return set(conditions.ports.groups)
    due = set(before.unsettled)
    due.update(port for port, active in conditions.active.items() if earlier.active.get(port) != active)
    if conditions.ports is not earlier.ports:
        due.update(name for name, port in conditions.ports.foreign.items() if earlier.ports.foreign.get(name) != port)
    return due


class _Draft:
    """The next `Orders`, while they are decided one list at a time."""

    def __init__(
        self, before: Orders, orders: Orders, conditions: Conditions, followers: Followers, now_s: float
    ) -> None:
        self.promotions: list[Promotion] = []
        self._followers = followers
        self._awaited: set[frozenset[str]] = set()
        self._before = before
        self._orders = orders
        self._conditions = conditions
        self._now_s = now_s
        self._priorities = dict(orders.placement.routers)
        self._preferred = dict(orders.placement.preferred)
        self._requests = dict(orders.placement.requests)
        self._waiting = dict(orders.waiting)
        self._lists = dict(orders.lists)
        self._memories = dict(orders.memories)
        self._unsettled = set(orders.unsettled)

    def result(self) -> Orders:
        """Return what has been decided, without the ports that no longer exist or have lost all gateways."""
        foreign = self._conditions.ports.foreign
        ports = self._priorities.keys() | foreign.keys()
        lists = {port.gateways.uuid: self._lists[port.gateways.uuid] for port in foreign.values()}
        placement = replace(
            self._orders.placement, routers=self._priorities, preferred=self._preferred, requests=self._requests
        )
        return replace(
            self._orders,
            placement=placement,
            lists=lists,
            waiting=self._waiting,
            memories={port: memory for port, memory in self._memories.items() if port in ports},
            unsettled=frozenset(self._unsettled & ports),
            conditions=self._conditions,
            awaited=frozenset(self._awaited),
        )

    def decide_declared(self, names: Sequence[str]) -> None:
        """Decide the gateway order that some declared ports share, and record that order in the placement."""
        placement = self._orders.placement
        placed = [name for name in names if name in placement.routers]
        group = [declared_state(self._conditions.ports.declared[name], placement, self._conditions) for name in placed]
        router = merge_group(group)
        decision = self._decide(router, placed, self._before.placement.first(router.name))
        for port in group:
            self._preferred[port.name] = decision.preferred
            if decision.order != port.order:
                self._priorities[port.name] = renumbered(self._priorities[port.name], decision.order)
            if not _is_request_pending(port, decision):
                request = self._conditions.requests.get(port.name)
                self._requests[port.name] = request.number if request else 0
        self._accept(router, placed, decision)

    def decide_foreign(self, ports: Sequence[ForeignPort]) -> None:
        """Decide the order of foreign ports that share a list, and note the edits that it needs."""
        conditions = self._conditions
        names = [port.name for port in ports]
        requests = {name: conditions.requests[name].number for name in names if name in conditions.requests}
        state = self._read_list(ports, requests)
        network_groups = {group.uuid: group for port in ports for group in port.network_groups}
        if not conditions.manages_foreign:
            self._restore(state, names, list(network_groups.values()))
            return

        group = []
        for port in ports:
            port_state = foreign_state(port, state.order, conditions)
            group.append(with_request(port_state, conditions.requests.get(port.name), state.requests.get(port.name)))
        router = merge_group(group)
        decision = self._decide(router, names, state.order[0])

        # The standbys follow the owner's order again as soon as nothing speaks against it.
        standbys = (host for host in state.rows.owner_order if host in decision.order[1:])
        order = (decision.order[0], *priorities.ranked_standbys(router, standbys, conditions.gateways))
        avoided = conditions.gateways.for_router(router).ranked_last.intersection(router.order)
        state = replace(state, dispute=state.dispute.about((avoided, router.partitioned, requests)))
        state = states.with_order(state, order, network_groups.values(), conditions.gateways)
        if state.order == order:
            self._accept(router, names, decision)
            if not _is_request_pending(router, decision):
                state = replace(state, requests=requests)
        else:
            self._unsettled.difference_update(names)  # the list is left to its owner
        self._lists[state.rows.uuid] = state

    def _read_list(self, ports: Sequence[ForeignPort], requests: Mapping[str, int]) -> ListState:
        rows = ports[0].gateways
        known = self._lists.get(rows.uuid)
        if known is None:
            state = ListState(rows=rows, order=states.order_in_nb(rows), requests=requests)
        else:
            state = states.after_read(known, rows, self._now_s)
        # A gateway that the owner has put first needs time to become active, like one that the controller has.
        if known is None or state.order[0] != known.order[0]:
            self._memories.update((port.name, FailbackState(changed_s=self._now_s)) for port in ports)
        return state

    def _restore(self, state: ListState, names: Sequence[str], network_groups: Sequence[GatewayList]) -> None:
        """Give a list that is no longer managed its owner's order, without losing packets if possible."""
        first = state.rows.owner_order[0]
        is_ready = first in self._conditions.gateways.healthy_since_s
        if not is_ready and self._now_s - self._orders.began_s < RESTORE_WAIT_S:
            self._lists[state.rows.uuid] = state
            self._unsettled.update(names)
            return
        restored = states.with_order(state, state.rows.owner_order, network_groups, None)
        self._lists[state.rows.uuid] = restored
        self._unsettled.difference_update(names)
        if is_ready and restored.order[0] != state.order[0]:
            self._promote(names, first, Cause.MOVE, is_planned=True)

    def _decide(self, router: RouterState, names: Sequence[str], previous_first: str) -> OrderDecision:
        """Decide the order that these ports share."""
        for name in self._waiting.keys() & names:
            if not priorities.still_forwards(router, self._waiting[name].before, self._conditions.gateways):
                del self._waiting[name]
        memory = next((self._memories[name] for name in names if name in self._memories), None)
        if self._waiting.keys().isdisjoint(names):
            router = with_missed(router, self._before.placement.earlier.get(router.name, ()), self._conditions)
        elif router.active and self._is_move_cancelled(router, names):
            router = replace(router, order=tuple(dict.fromkeys((router.active, *router.order))))
            for name in names:
                self._waiting.pop(name, None)
        is_taken_out = previous_first in router.partitioned
        if is_taken_out:
            memory = None
        elif memory is not None and any(name in self._waiting for name in names):
            # NB does not have the new order yet, so the old gateway's claim must not count as a failover.
            memory = replace(memory, changed_s=self._now_s)
        decision = priorities.decide(router, memory, self._conditions.gateways, self._now_s, self._followers)
        if is_taken_out and decision.cause is None:
            return replace(decision, cause=Cause.UNFIT if previous_first in router.avoided else Cause.UNPAIRED)
        return decision

    def _is_move_cancelled(self, router: RouterState, names: Sequence[str]) -> bool:
        """Whether these ports wait for a move that a host can no longer follow, or whose drain has ended."""
        before, gateways = self._before.conditions, self._conditions.gateways
        if before is None or router.active not in router.eligible:
            return False
        # A request is not made again, so its move goes ahead. The router returns if it has stranded a host.
        requested = {request.gateway for name in names if (request := self._conditions.requests.get(name))}
        is_requested = router.order[0] in requested and router.active not in gateways.drained
        recorded, confirmed = self._before.placement.earlier.get(router.name, ()), self._conditions.confirmed
        held = (
            earlier.order_at(recorded, confirmed.get(host, 0)) for host in priorities.stalled_hosts(router, gateways)
        )
        if not is_requested and any(priorities.first_alive(order or (), gateways) == router.active for order in held):
            return True
        return router.active == router.preferred and router.preferred in before.gateways.drained - gateways.drained

    def _accept(self, router: RouterState, names: Sequence[str], decision: OrderDecision) -> None:
        first = decision.order[0]
        self._memories.update(dict.fromkeys(names, decision.memory))
        is_in_place = first == decision.preferred == router.active and first not in self._conditions.gateways.drained
        if is_in_place and not (decision.awaited or priorities.stalled_hosts(router, self._conditions.gateways)):
            self._unsettled.difference_update(names)
        else:
            self._unsettled.update(names)
        # A planned move increments nb_cfg itself.
        if decision.awaited and self._waiting.keys().isdisjoint(names):
            self._awaited.add(decision.awaited)
        if decision.cause is not None:
            forwards = priorities.still_forwards(router, router.active or router.order[0], self._conditions.gateways)
            is_planned = decision.cause in PLANNED_CAUSES or (decision.cause is Cause.UNFIT and forwards)
            self._promote(names, first, decision.cause, is_planned=is_planned)

    def _promote(self, names: Sequence[str], gateway: str, cause: Cause, *, is_planned: bool) -> None:
        for name in names:
            self.promotions.append(Promotion(port=name, gateway=gateway, cause=cause))
            active = self._conditions.active.get(name)
            if is_planned and active is not None and active != gateway:
                self._waiting[name] = Move(name, active, gateway)


def _is_request_pending(router: RouterState, decision: OrderDecision) -> bool:
    """Whether a router has yet to move to the gateway that was requested for it, which may be avoided."""
    return decision.preferred == router.requested and decision.order[0] != router.requested
