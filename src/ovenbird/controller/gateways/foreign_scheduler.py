"""Orders the gateway lists of foreign routers in the active controller, by the rules for declared routers.

It never adds a gateway to a list. With `manage_foreign_routers` off, it only restores the lists that it has edited.
Neutron's network groups change in the same transaction as the list that they copy.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from ovenbird.controller.gateways.foreign_ports import NO_PORTS, ForeignPorts
from ovenbird.controller.gateways.scheduler import PLANNED_CAUSES, Observation
from ovenbird.controller.gateways.waiting_moves import WaitingMoves
from ovenbird.controller.store.problems import ObjectProblem
from ovenbird.controller.store.records import PreferredGatewayRecord
from ovenbird.model.cluster import Cluster
from ovenbird.model.objects.kinds import Key
from ovenbird.ovsdb import Transaction
from ovenbird.plan.gateways.failback import PENDING_S, Cause, FailbackState, Gateways, RouterState, decide, merge_group
from ovenbird.plan.gateways.foreign_lists import (
    PRIORITY_KEY,
    Edit,
    ForeignPort,
    GatewayList,
    applied,
    edits,
    network_group_edits,
)
from ovenbird.plan.gateways.foreign_states import FOREIGN_KIND, MAX_OVERWRITES, Dispute, gateway_physnets, router_state
from ovenbird.plan.gateways.partition import format_partitions
from ovenbird.plan.gateways.rebalance import Move

RESTORE_WAIT_S = 15.0
"""Changing the setting restarts the agents. A restore waits this long for its target, so that it loses no packets."""
Homes = Mapping[str, PreferredGatewayRecord]


@dataclass(slots=True, kw_only=True)
class _Tracked:
    """What is kept for one list between decisions."""

    ports: Sequence[ForeignPort]
    gateways: GatewayList
    order: tuple[str, ...]
    """The desired order."""
    requests: dict[str, int]
    """Port -> the last operator request that was carried out."""
    memory: FailbackState
    dispute: Dispute = field(default_factory=Dispute)
    group_disputes: dict[str, Dispute] = field(default_factory=dict)
    """By network group. A dispute over one of them never keeps the router from moving."""
    written: GatewayList | None = None
    """The list as Ovenbird has left it, until NB shows something else."""
    inputs: object = None
    """What the last decision depended on; None if time alone may change it."""


class ForeignScheduler:
    """Holds the desired order of each list. Call `update` in every iteration before `pending_edits`."""

    def __init__(self, cluster: Cluster, ports: ForeignPorts) -> None:
        self._view = ports
        self._gateways = gateway_physnets(cluster)
        self._ports = NO_PORTS
        self._lists: dict[str, _Tracked] = {}
        self._edits: dict[str, tuple[Edit, ...]] = {}
        """List -> its edits, and those of its network groups."""
        self._moves: dict[str, tuple[str, Cause, float]] = {}
        self._began_s = 0.0
        self.waiting_moves = WaitingMoves()
        self.troubles: dict[Key, tuple[ObjectProblem, ...]] = {}

    @property
    def has_news(self) -> bool:
        """Whether the ports or their lists have changed since the last `update`."""
        return self._view.tracked() is not self._ports

    def take_over(self, homes: Homes, observed: Observation) -> None:
        """Resume from the lists in NB."""
        self._ports, self._lists, self._edits, self._moves, self.troubles = NO_PORTS, {}, {}, {}, {}
        self._began_s = observed.now_s
        self.waiting_moves.clear()
        self.update(homes, observed)

    def first(self, port: str) -> str:
        """Return the gateway on which a port should be active, or ""."""
        return self._lists[self._ports[port].gateways.uuid].order[0] if port in self._ports else ""

    def cause(self, port: str, gateway: str, now_s: float) -> Cause | None:
        """Return why a port was recently moved to a gateway, or None. Each cause is returned only once."""
        target, cause, at_s = self._moves.get(port, ("", Cause.MOVE, -math.inf))
        if target != gateway:
            return None
        del self._moves[port]
        return cause if now_s - at_s < PENDING_S else None

    def update(self, homes: Homes, observed: Observation) -> frozenset[Key]:
        """Decide again for the lists whose inputs have changed. Return the keys whose problems have changed."""
        if self.has_news:
            self._follow_ports(homes, observed.now_s)
        before, seen = dict(self.troubles), observed.gateways
        shared = (seen.last, seen.drained, seen.obstacles, format_partitions(observed.partitions))
        by_port: tuple[Mapping[str, object], ...] = (observed.active_gateways, observed.unhealthy, homes)
        for each in self._lists.values():
            own = [[known.get(port.name) for known in by_port] for port in each.ports]
            if each.inputs != (shared, own):
                self._follow_rows(each, observed.now_s)
                is_settled = self._decide(each, homes, observed) if self._view.is_on else self._restore(each, observed)
                each.inputs = (shared, own) if is_settled else None
        return frozenset(key for key, _ in before.items() ^ self.troubles.items())

    def pending_edits(self) -> tuple[Edit, ...]:
        """Return the edits to write now. A list whose planned move has not begun is left as it is."""
        waiting = {self._ports[name].gateways.uuid for name in self.waiting_moves.ports if name in self._ports}
        due = (edit for uuid, found in self._edits.items() if uuid not in waiting for edit in found)
        return (*due, *self._view.unlinked_group_edits())

    def note_written(self, written: Iterable[Edit], now_s: float) -> None:
        """Record a commit, which does not tell whether its conditions held. The next `update` finds that out."""
        changed = {edit.gateways.uuid for edit in written}
        for uuid in [uuid for uuid, found in self._edits.items() if found[0].gateways.uuid in changed]:
            each, found = self._lists[uuid], self._edits.pop(uuid)
            each.inputs = None
            if uuid in changed:
                each.written = applied(each.gateways, found)
            # Another write of a group for the same order is needed only if its owner has undone this one.
            for group in {edit.gateways.uuid for edit in found if edit.changes_list} - {uuid}:
                each.group_disputes[group] = each.group_disputes[group].overwritten(now_s)

    def _follow_ports(self, homes: Homes, now_s: float) -> None:
        self._ports, by_list = self._view.tracked(), dict[str, list[ForeignPort]]()
        for port in self._ports.values():
            by_list.setdefault(port.gateways.uuid, []).append(port)
        for uuid in self._lists.keys() - by_list.keys():
            del self._lists[uuid]
            self._edits.pop(uuid, None)
        self.troubles = {key: found for key, found in self.troubles.items() if key.name in self._ports}
        self._moves = {name: move for name, move in self._moves.items() if name in self._ports}
        for uuid, ports in by_list.items():
            if (known := self._lists.get(uuid)) is None:
                gateways = ports[0].gateways
                self._lists[uuid] = _Tracked(
                    ports=ports,
                    gateways=gateways,
                    order=gateways.order or gateways.owner_order,
                    requests={port.name: homes[port.name].request for port in ports if port.name in homes},
                    memory=FailbackState(changed_s=now_s),
                )
            elif known.ports != ports:
                known.ports, known.inputs = ports, None

    def _follow_rows(self, each: _Tracked, now_s: float) -> None:
        """Start from the order in NB if anyone else has changed the list."""
        expected, each.gateways = each.written or each.gateways, each.ports[0].gateways
        if each.gateways == expected:
            return
        if each.written is not None:
            each.dispute, each.written = each.dispute.overwritten(now_s), None
        order = each.gateways.order or each.gateways.owner_order
        if order[0] != each.order[0]:
            each.memory = FailbackState(changed_s=now_s)
        each.order = order

    def _decide(self, each: _Tracked, homes: Homes, observed: Observation) -> bool:
        """Decide the order of one list, and return whether it is settled."""
        router = merge_group([self._state(each, port, homes.get(port.name), observed) for port in each.ports])
        if router.order[0] != each.order[0]:  # its first gateway is taken out
            each.memory = FailbackState(changed_s=observed.now_s)
            self._note_move(each, router.order[0], Cause.UNPAIRED, observed)
        if any(port.name in self.waiting_moves.ports for port in each.ports):
            each.memory = replace(each.memory, changed_s=observed.now_s)  # NB does not have the new order yet
            for name in (port.name for port in each.ports if port.name in self._moves):
                self._moves[name] = (*self._moves[name][:2], observed.now_s)
        decision = decide(router, each.memory, observed.gateways, observed.now_s)
        first, avoided = decision.order[0], observed.gateways.for_router(router).last
        asked = {port.name: homes[port.name].request for port in each.ports if port.name in homes}
        each.dispute = each.dispute.about((avoided.intersection(router.order), router.barred, asked))
        # The standbys follow the owner's order again as soon as nothing speaks against it.
        others = (host for host in each.gateways.owner_order if host in decision.order[1:])
        wanted = (first, *sorted(others, key=lambda host: host in avoided))
        if not self._plan(each, wanted, observed.gateways):
            return True
        each.memory = decision.memory
        if not router.requested or decision.preferred != router.requested or first == router.requested:
            each.requests = asked
        if decision.cause is not None:
            self._note_move(each, first, decision.cause, observed)
        return first == decision.preferred == router.active

    def _state(
        self, each: _Tracked, port: ForeignPort, home: PreferredGatewayRecord | None, observed: Observation
    ) -> RouterState:
        state = router_state(
            port,
            each.order,
            self._gateways,
            observed.partitions,
            active=observed.active_gateways.get(port.name),
            unhealthy=observed.unhealthy.get(port.name, frozenset()),
            preferred=home.gateway if home else "",
        )
        if home is None or home.request == each.requests.get(port.name):
            return state
        return replace(state, requested=home.gateway, requested_cause=home.cause)

    def _restore(self, each: _Tracked, observed: Observation) -> bool:
        order = each.gateways.owner_order
        is_ready = order[0] in observed.gateways.healthy_since_s
        if not is_ready and observed.now_s - self._began_s < RESTORE_WAIT_S:
            return False
        is_moving = order[0] != each.order[0]
        if self._plan(each, order, None) and is_moving and is_ready:
            self._note_move(each, order[0], Cause.MOVE, observed)
        return True

    def _plan(self, each: _Tracked, order: tuple[str, ...], seen: Gateways | None) -> bool:
        """Plan the edits for an order. Return False if the list is left to an owner that keeps undoing them."""
        gateways = each.gateways
        found = edits(gateways, order)
        is_left = each.dispute.is_lost and any(edit.changes_list for edit in found)
        if is_left:
            found = ()
        else:
            each.order = order
        following, problems = _plan_network_groups(each, applied(gateways, found), seen)
        if is_left and order[:1] != gateways.order[:1]:
            problems = (_disputed(f"should be on {order[0]}", "its gateway priorities"), *problems)
        for port in each.ports:
            self.troubles.pop(Key(FOREIGN_KIND, port.name), None)
            self.troubles.update({Key(FOREIGN_KIND, port.name): problems} if problems else {})
        self._edits.pop(gateways.uuid, None)
        self._edits.update({gateways.uuid: (*found, *following)} if found or following else {})
        return not is_left

    def _note_move(self, each: _Tracked, to: str, cause: Cause, observed: Observation) -> None:
        for port in each.ports:
            self._moves[port.name] = (to, cause, observed.now_s)
            active = observed.active_gateways.get(port.name)
            if cause in PLANNED_CAUSES and active is not None and active != to:
                self.waiting_moves.add(Move(port.name, active, to))


def _plan_network_groups(
    each: _Tracked, after: GatewayList, seen: Gateways | None
) -> tuple[list[Edit], tuple[ObjectProblem, ...]]:
    """Return the edits that order a list's network groups like `after`, and a problem for each that is disputed."""
    groups = {group.uuid: group for port in each.ports for group in port.network_groups}
    reason = (after.order, after.owner_order, each.dispute.reason, seen and seen.dead.intersection(after.order))
    each.group_disputes = {uuid: each.group_disputes.get(uuid, Dispute()).about(reason) for uuid in groups}
    due, problems = list[Edit](), list[ObjectProblem]()
    for uuid, group in groups.items():
        found = network_group_edits(group, after, seen)
        if not (each.group_disputes[uuid].is_lost and any(edit.changes_list for edit in found)):
            due += found
        else:
            wish = f"should have its external ports on {applied(group, found).order[0]}"
            problems.append(_disputed(wish, f"the HA chassis group {group.sb_name}"))
    return due, tuple(problems)


def _disputed(wish: str, what: str) -> ObjectProblem:
    why = f"the system that created it has overwritten {what} {MAX_OVERWRITES} times"
    return ObjectProblem("disputed", f"{wish}, but {why}")


def add_edits(txn: Transaction, found: Iterable[Edit]) -> None:
    """Add the operations of edits. Those for a row that its owner has changed meanwhile have no effect."""
    for edit in found:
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
