"""Holds planned moves back until their old gateways have copied the connections to the new ones (ADR 0037).

The controller's loop never waits here, so failovers go on meanwhile. A move whose old gateway fails, or whose copy
fails or takes too long, goes ahead.
"""

import time
from collections.abc import Collection

from ovenbird.controller.election.leadership import Leadership
from ovenbird.controller.events import CONNECTIONS_NOT_COPIED, Events
from ovenbird.controller.gateways.view import GatewayView
from ovenbird.controller.records.requests import request_text, set_request
from ovenbird.controller.store.fence import begin_in_store
from ovenbird.controller.store.store import Store
from ovenbird.model.records.marks import CONNECTION_COPY_MARK
from ovenbird.model.reports.replication import CopyRequest, format_requests
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.gateways.order.rebalance import Move

COPY_TIMEOUT_S = 20.0
WRITE_S = 1.0


class ConnectionCopy:
    """The copies that the active controller has requested."""

    def __init__(self, store: Store, leadership: Leadership, view: GatewayView, events: Events) -> None:
        self._store = store
        self._leadership = leadership
        self._view = view
        self._events = events
        self._requests: dict[Move, CopyRequest] = {}
        self._deadlines_s: dict[Move, float] = {}
        """Only for the moves that are held back."""

    async def held_ports(self, waiting: Collection[Move]) -> frozenset[str]:
        """Request copies for the waiting moves, withdraw all others, and return the ports that must not move yet."""
        self._requests = {move: self._requests[move] for move in waiting if move in self._requests}
        if self._store.cluster.replicates_connections and (new := set(waiting) - self._requests.keys()):
            self._request(new)
        now_s, held = time.monotonic(), {}
        for move, deadline_s in self._deadlines_s.items():
            if move in self._requests and self._is_copying(move):
                if now_s < deadline_s:
                    held[move] = deadline_s
                else:
                    self._events.emit(CONNECTIONS_NOT_COPIED, router=move.router, why="timed out")
        self._deadlines_s = held
        try:
            await self._write(self._requests.values())
        except OvsdbError as error:
            for move in held:
                self._events.emit(CONNECTIONS_NOT_COPIED, router=move.router, why=str(error))
            self._deadlines_s = {}
        return frozenset(move.router for move in self._deadlines_s)

    def _request(self, moves: Collection[Move]) -> None:
        ports, number = self._view.distributed_ports(), time.time_ns() // 1_000_000
        for move in moves:
            if move.router in ports:
                port = ports[move.router]
                self._requests[move] = CopyRequest(port=port, source=move.before, target=move.after, number=number)
                self._deadlines_s[move] = time.monotonic() + COPY_TIMEOUT_S

    def _is_copying(self, move: Move) -> bool:
        node = self._store.state.nodes.get(move.before)
        report = node.facts.replication if node is not None else None
        if report is None or self._requests[move].key in report.copied:
            return False
        return self._view.has_heartbeat(move.before)

    async def _write(self, requests: Collection[CopyRequest]) -> None:
        state, text = self._store.state, format_requests(requests)
        if request_text(state, CONNECTION_COPY_MARK) == text:
            return
        txn = begin_in_store(self._leadership.epoch, "copy connections for planned moves")
        set_request(txn, CONNECTION_COPY_MARK, text, {each.source for each in requests})
        await self._store.client.transact(txn, timeout_s=WRITE_S)
