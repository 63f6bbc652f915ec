"""Finds the fewest moves that balance routers across gateways to within one router.

Only gateways known to be healthy take part. A router that is waiting to fail back is left alone. The result is
idempotent: rebalancing again gives no moves.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Assignment:
    """The gateway on which a router counts as load."""

    router: str
    at: str
    """The gateway that it is on, or will fail back to automatically."""
    preferred: str
    candidates: frozenset[str]
    """The healthy gateways that are eligible for it."""


@dataclass(frozen=True, slots=True, order=True)
class Move:
    """A move of a router from one gateway to another."""

    router: str
    before: str
    after: str


def rebalance(assignments: Sequence[Assignment], weights: Mapping[str, int] | None = None) -> tuple[Move, ...]:
    """Return the moves, sorted by router. `weights` gives each gateway's relative share; the default is 1.

    If all routers have the same candidates, the result is balanced to within one router with the minimum number of
    moves. Moves to a router's preferred gateway are chosen first.
    """
    at: dict[str, dict[str, Assignment]] = {}
    for assignment in assignments:
        for gateway in assignment.candidates:
            at.setdefault(gateway, {})
        if assignment.at in assignment.candidates:
            at[assignment.at][assignment.router] = assignment
    moves: dict[str, Move] = {}
    while (step := _step(at, weights or {})) is not None:
        assignment, source, target = step
        del at[source][assignment.router]
        at[target][assignment.router] = assignment
        moves[assignment.router] = Move(assignment.router, assignment.at, target)
    return tuple(sorted(move for move in moves.values() if move.before != move.after))


def _step(at: dict[str, dict[str, Assignment]], weights: Mapping[str, int]) -> tuple[Assignment, str, str] | None:
    """Return the next move: from the most loaded gateway to the least loaded one that can take one of its routers."""

    def filled(name: str, more: int = 0) -> float:
        return (len(at[name]) + more) / weights.get(name, 1)

    for source in sorted(at, key=lambda name: (-filled(name), name)):
        for target in sorted(at, key=lambda name: (filled(name, 1), name)):
            if filled(target, 1) >= filled(source):
                break
            fitting = [assignment for assignment in at[source].values() if target in assignment.candidates]
            if fitting:
                return (
                    min(
                        fitting,
                        key=lambda assignment: (
                            assignment.preferred != target,
                            assignment.preferred == source,
                            assignment.router,
                        ),
                    ),
                    source,
                    target,
                )
    return None
