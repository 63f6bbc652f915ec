"""What operators do with gateways: look, drain, undrain, move, rebalance. On any central host, leader or not.

Each only writes down what is wanted, in the Ovenbird database; the acting controller moves routers. What would move is
predicted first by the controller's own decision. It must never write to NB, nor let two operators, each allowed by
himself, drain the last two gateways at once.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from ovenbird.controller.declared.records import GatewayChangeRecord, gateway_uuid, preferred_gateway_uuid
from ovenbird.controller.declared.state import DeclaredState
from ovenbird.controller.declared.writer import Proposal
from ovenbird.controller.gateways.latest import active_since, latest_changes
from ovenbird.controller.gateways.scheduler import placement_in_nb
from ovenbird.model.errors import Unavailable
from ovenbird.model.facts import HostFacts
from ovenbird.ovsdb import Transaction
from ovenbird.plan.gateways.failback import Cause, Gateways, RouterState
from ovenbird.plan.gateways.moves import PendingFailback, drain_moves, rebalancing, single_move, undrain_moves
from ovenbird.plan.gateways.readiness import Readiness
from ovenbird.plan.gateways.rebalance import Move

if TYPE_CHECKING:
    from ovenbird.controller.service import ControllerService

READY_TIMEOUT_S = 4.0
MAX_SHOWN = 3


@dataclass(frozen=True, slots=True)
class MovePlan:
    """What will move, or would."""

    moves: tuple[Move, ...]
    later: tuple[PendingFailback, ...] = ()

    def to_json(self) -> dict[str, Any]:
        """Return it as the API shows it."""
        return {
            "moves": [_move_json(move) for move in self.moves],
            "later": [{**_move_json(later.move), "after_s": later.after_s} for later in self.later],
        }


@dataclass(frozen=True, slots=True)
class GatewayOverview:
    """Gateways and routers as they are."""

    names: tuple[str, ...]
    gateways: Gateways
    readiness: dict[str, Readiness]
    routers: tuple[RouterState, ...]
    lacking: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """Router -> gateway -> what it lacks that the router needs."""
    latest: Mapping[str, GatewayChangeRecord] = field(default_factory=dict)
    """Router -> its latest change of gateways."""
    unverified: Mapping[str, str] = field(default_factory=dict)
    """Gateway -> a measurement that is missing there, or a task of its agent that does not work."""

    def to_json(self) -> dict[str, Any]:
        """Return it as the API shows it."""
        return {
            "at_s": round(time.time(), 3),
            "gateways": [
                {
                    "name": name,
                    "drained": name in self.gateways.drained,
                    "unfit": any(name in router.unhealthy for router in self.routers),
                    "good": self._is_healthy(name),
                    "why": self.readiness[name].why or self._failed_checks(name) or self.unverified.get(name, ""),
                    "carries": sorted(router.name for router in self.routers if router.active == name),
                    "home_of": sorted(router.name for router in self.routers if router.preferred == name),
                }
                for name in self.names
            ],
            "routers": [
                {
                    "name": router.name,
                    "mode": router.mode,
                    "active": router.active,
                    "home": router.preferred,
                    "order": list(router.order),
                    "failback": router.failback.value,
                    **active_since(self.latest, router.name, router.active),
                }
                for router in self.routers
            ],
        }

    def _is_healthy(self, name: str) -> bool | None:
        """Return what users are shown; placement goes by readiness and fitness separately."""
        if any(name in gateways for gateways in self.lacking.values()):
            return False
        good = self.readiness[name].healthy
        return None if good and name in self.unverified else good

    def _failed_checks(self, name: str) -> str:
        """Return what a gateway lacks, and for which routers that matters."""
        found: dict[str, list[str]] = {}
        for router, gateways in sorted(self.lacking.items()):
            if name in gateways:
                found.setdefault(gateways[name], []).append(router)
        return "; ".join(f"{why} (for {_abbreviate(routers)})" for why, routers in list(found.items())[:MAX_SHOWN])


class GatewayOperations:
    """The operations. Every one may raise Unavailable or Timeout, and leaves nothing half done."""

    def __init__(self, service: ControllerService) -> None:
        self._service = service
        self._store = service.store

    async def view(self) -> GatewayOverview:
        """Return how it is. Unavailable: the Ovenbird database or NB cannot be read."""
        await self._store.ready(READY_TIMEOUT_S)
        return self._view()

    async def drain(self, node: str, *, force: bool = False, dry_run: bool = False) -> MovePlan:
        """Want nothing carried by a gateway. Refused `last_gateway`, unless forced."""

        def propose() -> Proposal[MovePlan]:
            view, state = self._view(), self._store.state
            moves = drain_moves(node, view.names, view.routers, view.gateways, force=force)
            if dry_run or node in state.drained:
                return Proposal(MovePlan(moves), None)
            txn = _begin_transaction(f"drained {node}", state)
            txn.insert("Gateway", {"name": node, "drained": True}, uuid=gateway_uuid(node))
            return Proposal(MovePlan(moves), txn, lambda: node in self._store.state.drained, rows=1)

        return await self._write(propose)

    async def undrain(self, node: str, *, dry_run: bool = False) -> MovePlan:
        """Let a gateway carry routers again. Those that go home by themselves are told as `later`."""

        def propose() -> Proposal[MovePlan]:
            view, state = self._view(), self._store.state
            outcome = MovePlan((), undrain_moves(node, view.names, view.routers, view.gateways))
            if dry_run or node not in state.drained:
                return Proposal(outcome, None)
            txn = _begin_transaction(f"let {node} carry routers again", state)
            txn.delete("Gateway", uuid=gateway_uuid(node))
            return Proposal(outcome, txn, lambda: node not in self._store.state.drained, rows=1)

        return await self._write(propose)

    async def move(self, router: str, to: str, *, force: bool = False, dry_run: bool = False) -> MovePlan:
        """Make a gateway the home of a router, and have it carried there."""

        def propose() -> Proposal[MovePlan]:
            view = self._view()
            moves = single_move(router, to, view.names, view.routers, view.gateways, force=force)
            return self._set_preferred(moves, {move.router: to for move in moves}, Cause.MOVE, dry_run=dry_run)

        return await self._write(propose)

    async def rebalance(self, *, dry_run: bool = False) -> MovePlan:
        """Spread routers over good gateways by the fewest moves."""

        def propose() -> Proposal[MovePlan]:
            view = self._view()
            moves = rebalancing(view.routers, view.gateways)
            homes = {move.router: move.after for move in moves}
            return self._set_preferred(moves, homes, Cause.REBALANCE, dry_run=dry_run)

        return await self._write(propose)

    def _set_preferred(
        self, moves: tuple[Move, ...], homes: dict[str, str], cause: Cause, *, dry_run: bool
    ) -> Proposal[MovePlan]:
        state = self._store.state
        if dry_run or not moves:
            return Proposal(MovePlan(moves), None)
        txn = _begin_transaction(
            f"{cause.value}: {_abbreviate([f'{leg} to {gateway}' for leg, gateway in homes.items()])}", state
        )
        for router, gateway in homes.items():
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
            return all(router in there and there[router].gateway == gateway for router, gateway in homes.items())

        return Proposal(MovePlan(moves), txn, is_applied, rows=len(homes))

    async def _write(self, propose: Callable[[], Proposal[MovePlan]]) -> MovePlan:
        await self._store.ready(READY_TIMEOUT_S)
        return await self._store.write(propose)

    def _view(self) -> GatewayOverview:
        service = self._service
        if not service.nb.synced:
            raise Unavailable(
                "NB cannot be read, which holds where routers are",
                code="nb_unavailable",
                evidence=service.nb.client.state.reason,
                hint="see `ovenbird status`",
            )
        sight = service.gateways
        seen, _ = sight.observe()
        placement = placement_in_nb(self._store.inventory, service.nb.index)
        readiness = {name: sight.readiness(name) for name in sight.names}
        lacking = service.lacking()
        latest = latest_changes(self._store.state.gateway_changes)
        unverified = {
            name: why for name, node in self._store.state.nodes.items() if (why := _unverified_reason(node.facts))
        }
        return GatewayOverview(
            sight.names, seen, readiness, tuple(sight.routers(placement)), lacking, latest, unverified
        )


def _unverified_reason(facts: HostFacts) -> str:
    found = [f"{what} is unknown: {why}" for what, why in sorted(facts.unknown.items())]
    for name, task in sorted(facts.tasks.items()):
        found.append(f"its task {name} " + (f"fails: {task.error}" if task.error else f"waits for {task.waits_for}"))
    return next(iter(found), "")


def _begin_transaction(comment: str, state: DeclaredState) -> Transaction:
    """Return a transaction that holds only while the same gateways are drained: each move was allowed by these."""
    txn = Transaction(comment)
    drained = [{"name": name, "drained": True} for name in sorted(state.drained)]
    txn.wait("Gateway", where=(), columns=("name", "drained"), rows=drained)
    return txn


def _abbreviate(names: Sequence[str]) -> str:
    more = len(names) - MAX_SHOWN
    return ", ".join(names[:MAX_SHOWN]) + (f" and {more} more" if more > 0 else "")


def _move_json(move: Move) -> dict[str, Any]:
    return {"router": move.router, "from": move.before, "to": move.after}
