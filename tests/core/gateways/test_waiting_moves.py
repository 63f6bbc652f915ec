"""Planned moves take turns: a few at a time, all legs of a router together, and none that is no longer wanted."""

from __future__ import annotations

from ovenbird.controller.gateways.waiting_moves import BATCH_SIZE, WaitingMoves
from ovenbird.model.objects import Key
from ovenbird.plan.gateways.rebalance import Move


def filled(*legs: str) -> WaitingMoves:
    waiting_moves = WaitingMoves()
    for leg in legs:
        waiting_moves.add(Move(leg, "g1", "g2"))
    return waiting_moves


def names(moves: tuple[Move, ...]) -> list[str]:
    return [move.router for move in moves]


def test_all_are_taken_once_and_few_at_a_time() -> None:
    legs = [f"r{number:03}" for number in range(2 * BATCH_SIZE + 3)]
    waiting_moves = filled(*reversed(legs))
    turns = [names(waiting_moves.take(lambda _: "g2")) for _ in range(4)]
    assert turns == [legs[:BATCH_SIZE], legs[BATCH_SIZE : 2 * BATCH_SIZE], legs[2 * BATCH_SIZE :], []]
    assert not waiting_moves.routers


def test_legs_of_one_router_are_not_parted() -> None:
    legs = [*(f"r{number:03}" for number in range(BATCH_SIZE - 1)), "x", "x_b", "x_c"]
    waiting_moves = filled(*legs)
    assert names(waiting_moves.take(lambda _: "g2")) == legs[: BATCH_SIZE - 1]
    assert waiting_moves.routers == {Key("Router", "x")}
    assert names(waiting_moves.take(lambda _: "g2")) == ["x", "x_b", "x_c"]


def test_one_router_with_more_legs_than_a_turn_has_is_moved_all_the_same() -> None:
    legs = [f"x_{number:03}" for number in range(BATCH_SIZE + 2)]
    assert names(filled(*legs).take(lambda _: "g2")) == legs


def test_what_is_no_longer_wanted_is_forgotten() -> None:
    waiting_moves = filled("r1", "r2")
    assert names(waiting_moves.take(lambda leg: "g3" if leg == "r1" else "g2")) == ["r2"]
    assert not waiting_moves.routers


def test_the_latest_word_counts() -> None:
    waiting_moves = filled("r1")
    waiting_moves.add(Move("r1", "g2", "g1"))
    assert waiting_moves.take(lambda _: "g1") == (Move("r1", "g2", "g1"),)
