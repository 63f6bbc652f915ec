"""The queue of planned moves: gateway ports that leave one working gateway for another.

Each host computes a move at its own pace, and the more ports move at once, the longer all hosts wait for each other.
Ports therefore move in batches (`controller.gateways.planned_move`). This module never decides placement.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from itertools import groupby

from ovenbird.model.objects.kinds import Key
from ovenbird.plan.gateways.rebalance import Move
from ovenbird.plan.objects.gateway_ports import router_of

BATCH_SIZE = 32
"""Gateway ports per batch, unless a single router has more.

A batch must finish before the agents resume automatically (`ovenbird.host.gateways.planned_move`); 25 ports take 0.6 s
with seven hosts sharing two CPUs.
"""


class WaitingMoves:
    """The moves that have not started yet."""

    def __init__(self) -> None:
        self._moves: dict[str, Move] = {}

    @property
    def routers(self) -> frozenset[Key]:
        """The routers with a queued move. Their NB rows must not be written yet."""
        return frozenset(Key("Router", router_of(port)) for port in self._moves)

    @property
    def ports(self) -> Collection[str]:
        """The gateway ports with a queued move."""
        return self._moves.keys()

    @property
    def moves(self) -> Collection[Move]:
        """The queued moves."""
        return self._moves.values()

    def add(self, move: Move) -> None:
        """Queue a move, replacing any earlier move of the same gateway port."""
        self._moves[move.router] = move

    def clear(self) -> None:
        """Discard all queued moves."""
        self._moves.clear()

    def take(self, wanted: Callable[[str], str], held: Collection[str] = (), begun: int = 0) -> tuple[Move, ...]:
        """Remove and return the next batch, keeping each router's ports together.

        `wanted` returns a gateway port's current first gateway; moves to any other gateway are dropped. Routers with
        a port in `held` stay queued. `begun` is the number of moves from another queue that the batch already has.
        """
        self._moves = {port: move for port, move in self._moves.items() if wanted(port) == move.after}
        taken: list[Move] = []
        for _, ports in groupby(sorted(self._moves, key=lambda port: (router_of(port), port)), key=router_of):
            moves = [self._moves[port] for port in ports]
            if any(move.router in held for move in moves):
                continue
            if (taken or begun) and begun + len(taken) + len(moves) > BATCH_SIZE:
                break
            taken += moves
        for move in taken:
            del self._moves[move.router]
        return tuple(taken)
