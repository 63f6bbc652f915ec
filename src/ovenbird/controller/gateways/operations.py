"""Gateway operations for operators: list, drain, undrain, move and rebalance. They run on any central host.

An operation only records the request in the Ovenbird database and never writes to NB; the active controller moves the
routers. The moves are predicted with the controller's own decision logic. Concurrent requests are serialized, so two
operators cannot drain the last two gateways at the same time.
"""

import time
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Protocol

from ovenbird.controller.gateways.placement import placement_in_nb
from ovenbird.controller.gateways.view import GatewayView, latest_changes
from ovenbird.controller.ovn.nb_watch import NbWatch
from ovenbird.controller.store.marks import change_marks, require_same_operations
from ovenbird.controller.store.records import GatewayChangeRecord, gateway_uuid, preferred_gateway_uuid
from ovenbird.controller.store.state import DeclaredState
from ovenbird.controller.store.store import Store
from ovenbird.controller.store.writer import Proposal
from ovenbird.model.errors import Refused, Unavailable
from ovenbird.model.records.marks import FORCED_MOVES_MARK
from ovenbird.model.records.operations import read_operations
from ovenbird.model.reports.facts import HostFacts
from ovenbird.ovsdb import Transaction
from ovenbird.plan.gateways.bfd_timers import HANDSHAKE_S
from ovenbird.plan.gateways.health.loss import loss_rates
from ovenbird.plan.gateways.health.readiness import Readiness
from ovenbird.plan.gateways.order.overrides import with_overrides
from ovenbird.plan.gateways.order.rebalance import Move
from ovenbird.plan.gateways.order.requests import (
    PendingFailback,
    drain_moves,
    preferring_another,
    rebalancing,
    single_move,
    undrain_moves,
)
from ovenbird.plan.gateways.values import Cause, Gateways, RouterState
from ovenbird.plan.objects.rows import Placement
from ovenbird.plan.operations.conflicts import conflict_error, undrain_conflict
from ovenbird.process.waiting import async_attempts

READY_TIMEOUT_S = 4.0
START_TIMEOUT_S = 30.0
POLL_S = 0.5
MAX_SHOWN = 3


@dataclass(frozen=True, slots=True)
class MovePlan:
    """The router moves that an operation causes, or would cause in a dry run."""

    moves: tuple[Move, ...]
    later: tuple[PendingFailback, ...] = ()


@dataclass(frozen=True, slots=True)
class GatewayOverview:
    """The current state of all gateways and routers."""

    names: tuple[str, ...]
    gateways: Gateways
    readiness: dict[str, Readiness]
    routers: tuple[RouterState, ...]
    lacking: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """Router -> gateway -> failed health checks that affect the router."""
    latest: Mapping[str, GatewayChangeRecord] = field(default_factory=dict)
    """Router -> its latest change of active gateway."""
    unverified: Mapping[str, str] = field(default_factory=dict)
    """Gateway -> description of a missing measurement or a failing agent task."""
    loss_percent: Mapping[str, Mapping[str, float]] = field(default_factory=dict)
    """Gateway -> its `loss_rates`."""

    def is_healthy(self, name: str) -> bool | None:
        """Return the health shown to users. Placement evaluates readiness and health checks separately."""
        if any(name in gateways for gateways in self.lacking.values()):
            return False
        healthy = self.readiness[name].healthy
        return None if healthy and name in self.unverified else healthy

    def why(self, name: str) -> str:
        """Return why a gateway is not known to be healthy, or ""."""
        return self.readiness[name].why or self._failed_checks(name) or self.unverified.get(name, "")

    def _failed_checks(self, name: str) -> str:
        """Describe a gateway's failed health checks and the routers that they affect."""
        found: dict[str, list[str]] = {}
        for router, gateways in sorted(self.lacking.items()):
            if name in gateways:
                found.setdefault(gateways[name], []).append(router)
        return "; ".join(f"{why} (for {_abbreviate(routers)})" for why, routers in list(found.items())[:MAX_SHOWN])


class Controller(Protocol):
    """The parts of `ControllerService` that the gateway operations use."""

    store: Store
    nb: NbWatch
    gateways: GatewayView

    def failed_checks(self) -> dict[str, dict[str, str]]:
        """Return the failed health checks of gateways."""


class GatewayOperations:
    """The gateway operations. Each is atomic, and may raise Unavailable or Timeout."""

    def __init__(self, service: Controller) -> None:
        self._service = service
        self._store = service.store

    async def view(self) -> GatewayOverview:
        """Return the current state. Raises Unavailable if the Ovenbird database or NB cannot be read."""
        await self._store.ready(READY_TIMEOUT_S)
        return self._view()

    def bfd_pairs(self) -> dict[str, frozenset[str]]:
        """Return the gateway ports that the loss of either of two gateways interrupts; none while NB is unreadable."""
        return self._service.gateways.bfd_pairs(self._placement()) if self._service.nb.synced else {}

    async def drain(
        self, node: str, *, force: bool = False, overrides: bool = False, dry_run: bool = False
    ) -> MovePlan:
        """Move all routers off a gateway. Raises `Refused` (`last_gateway`) if one has nowhere to go, unless forced.

        With `overrides`, they do not wait for hosts that cannot follow.
        """

        def propose() -> Proposal[MovePlan]:
            view, state = self._view(), self._store.state
            gateways = replace(view.gateways, stalled={}) if overrides else view.gateways
            moves = drain_moves(node, view.names, view.routers, gateways, force=force)
            forced = self._overriding(moves if overrides else ())
            if dry_run or (node in state.drained and not forced):
                return Proposal(MovePlan(moves), None)
            txn = _begin_transaction(f"drained {node}", state)
            change_marks(txn, state, forced)
            if node not in state.drained:
                txn.insert("Gateway", {"name": node, "drained": True}, uuid=gateway_uuid(node))

            def is_applied() -> bool:
                return node in self._store.state.drained and forced.items() <= self._store.state.marks.items()

            return Proposal(MovePlan(moves), txn, is_applied, rows=1)

        return await self._write_once_started(propose)

    def _overriding(self, moves: Collection[Move]) -> dict[str, str]:
        """Return the mark with which these moves wait for no host, unless that is stored already."""
        snapshot, marks = self._service.gateways.snapshot() if moves else None, self._store.state.marks
        if snapshot is None or snapshot.nb_cfg is None:
            return {}
        text = with_overrides(marks, (move.router for move in moves), snapshot.nb_cfg, snapshot.confirmed.values())
        return {} if marks.get(FORCED_MOVES_MARK) == text else {FORCED_MOVES_MARK: text}

    async def undrain(self, node: str, *, dry_run: bool = False, by_operator: bool = False) -> MovePlan:
        """Return a drained gateway to service. Routers that will fail back automatically are listed in `later`.

        An operator's request raises Refused if an operation needs the gateway to stay drained.
        """

        def propose() -> Proposal[MovePlan]:
            state = self._store.state
            running = undrain_conflict(node, read_operations(state.marks))
            if by_operator and running is not None and node in state.drained:
                raise conflict_error(running)
            view = self._view()
            outcome = MovePlan((), undrain_moves(node, view.names, view.routers, view.gateways))
            if dry_run or node not in state.drained:
                return Proposal(outcome, None)
            txn = _begin_transaction(f"undrained {node}", state)
            require_same_operations(txn, state)
            txn.delete("Gateway", uuid=gateway_uuid(node))
            return Proposal(outcome, txn, lambda: node not in self._store.state.drained, rows=1)

        return await self._write(propose)

    async def move(self, router: str, to: str, *, force: bool = False, dry_run: bool = False) -> MovePlan:
        """Make a gateway the router's preferred gateway, and move the router there. A forced move waits for no host."""

        def propose() -> Proposal[MovePlan]:
            view, name = self._view(), self._service.gateways.foreign.resolve(router)
            moves = single_move(name, to, view.names, view.routers, view.gateways, force=force)
            # A router that is there only after a failover would fail back.
            ports = [move.router for move in moves] or preferring_another(name, to, view.routers)
            proposal = self._set_preferred(moves, dict.fromkeys(ports, to), Cause.MOVE, dry_run=dry_run)
            if force and proposal.txn is not None:
                change_marks(proposal.txn, self._store.state, self._overriding(moves))
            return proposal

        return await self._write_once_started(propose)

    async def rebalance(self, *, dry_run: bool = False) -> MovePlan:
        """Spread routers evenly over the healthy gateways with the fewest moves."""

        def propose() -> Proposal[MovePlan]:
            view = self._view()
            moves = rebalancing(view.routers, view.gateways)
            preferred = {move.router: move.after for move in moves}
            return self._set_preferred(moves, preferred, Cause.REBALANCE, dry_run=dry_run)

        return await self._write(propose)

    def _set_preferred(
        self, moves: tuple[Move, ...], preferred: dict[str, str], cause: Cause, *, dry_run: bool
    ) -> Proposal[MovePlan]:
        state = self._store.state
        if dry_run or not preferred:
            return Proposal(MovePlan(moves), None)
        txn = _begin_transaction(
            f"{cause.value}: {_abbreviate([f'{port} to {gateway}' for port, gateway in preferred.items()])}", state
        )
        for router, gateway in preferred.items():
            there = state.homes.get(router)
            request = there.request + 1 if there else int(time.time())
            row = {"router": router, "gateway": gateway, "cause": cause.value, "request": request}
            if there:
                txn.wait_exists("Home", uuid=preferred_gateway_uuid(router))
                txn.update("Home", row, uuid=preferred_gateway_uuid(router))
            else:
                txn.insert("Home", row, uuid=preferred_gateway_uuid(router))

        def is_applied() -> bool:
            there = self._store.state.homes
            return all(router in there and there[router].gateway == gateway for router, gateway in preferred.items())

        return Proposal(MovePlan(moves), txn, is_applied, rows=len(preferred))

    async def _write(self, propose: Callable[[], Proposal[MovePlan]]) -> MovePlan:
        await self._store.ready(READY_TIMEOUT_S)
        return await self._store.write(propose)

    async def _write_once_started(self, propose: Callable[[], Proposal[MovePlan]]) -> MovePlan:
        """Like `_write`, but wait instead of refusing for lack of a healthy gateway while one starts or computes."""
        patient_until_s = 0.0
        async for _ in async_attempts(START_TIMEOUT_S, POLL_S):
            try:
                return await self._write(propose)
            except Refused as error:
                if self._service.gateways.about_to_be_ready():
                    patient_until_s = time.monotonic() + HANDSHAKE_S  # its sessions come up after its tunnels open
                if error.code not in ("last_gateway", "not_good") or time.monotonic() >= patient_until_s:
                    raise
        return await self._write(propose)

    def _placement(self) -> Placement:
        return placement_in_nb(self._store.inventory, self._service.nb.index, self._store.cluster.chassis_names)

    def _view(self) -> GatewayOverview:
        service = self._service
        if not service.nb.synced:
            raise Unavailable(
                "cannot read the gateway placement: NB is unavailable",
                code="nb_unavailable",
                evidence=service.nb.client.state.reason,
                hint="see `ovenbird status`",
            )
        view = service.gateways
        seen, _ = view.observe()
        placement = self._placement()
        readiness = {name: view.readiness(name) for name in view.names}
        failed = service.failed_checks()
        latest = latest_changes(self._store.state.gateway_changes)
        unverified = {
            name: why for name, node in self._store.state.nodes.items() if (why := _unverified_reason(node.facts))
        }
        reports, routers = view.reports(), tuple(view.routers(placement, seen))
        loss = {name: loss_rates(name, reports) for name in view.names}
        return GatewayOverview(view.names, seen, readiness, routers, failed, latest, unverified, loss)


def _unverified_reason(facts: HostFacts) -> str:
    found = [f"{what} is unknown: {why}" for what, why in sorted(facts.unknown.items())]
    for name, task in sorted(facts.tasks.items()):
        found.append(
            f"agent task {name} " + (f"is failing: {task.error}" if task.error else f"is waiting for {task.waits_for}")
        )
    return next(iter(found), "")


def _begin_transaction(comment: str, state: DeclaredState) -> Transaction:
    """Start a transaction that commits only if the set of drained gateways is still the one that was checked."""
    txn = Transaction(comment)
    drained = [{"name": name, "drained": True} for name in sorted(state.drained)]
    txn.wait("Gateway", where=(), columns=("name", "drained"), rows=drained)
    return txn


def _abbreviate(names: Sequence[str]) -> str:
    more = len(names) - MAX_SHOWN
    return ", ".join(names[:MAX_SHOWN]) + (f" and {more} more" if more > 0 else "")
