"""Planned moves run in batches that keep a router's gateway ports together and skip obsolete moves."""

from __future__ import annotations

from ovenbird.controller.gateways.waiting_moves import BATCH_SIZE, WaitingMoves
from ovenbird.model.objects.kinds import Key
from ovenbird.plan.gateways.rebalance import Move


def filled(*ports: str) -> WaitingMoves:
    waiting_moves = WaitingMoves()
    for port in ports:
        waiting_moves.add(Move(port, "g1", "g2"))
    return waiting_moves


def names(moves: tuple[Move, ...]) -> list[str]:
    return [move.router for move in moves]


def test_each_move_is_taken_once_in_bounded_batches() -> None:
    ports = [f"r{number:03}" for number in range(2 * BATCH_SIZE + 3)]
    waiting_moves = filled(*reversed(ports))
    batches = [names(waiting_moves.take(lambda _: "g2")) for _ in range(4)]
    assert batches == [ports[:BATCH_SIZE], ports[BATCH_SIZE : 2 * BATCH_SIZE], ports[2 * BATCH_SIZE :], []]
    assert not waiting_moves.routers


def test_gateway_ports_of_one_router_stay_in_one_batch() -> None:
    ports = [*(f"r{number:03}" for number in range(BATCH_SIZE - 1)), "x", "x_b", "x_c"]
    waiting_moves = filled(*ports)
    assert names(waiting_moves.take(lambda _: "g2")) == ports[: BATCH_SIZE - 1]
    assert waiting_moves.routers == {Key("Router", "x")}
    assert names(waiting_moves.take(lambda _: "g2")) == ["x", "x_b", "x_c"]


def test_router_with_more_ports_than_the_batch_size_still_moves() -> None:
    ports = [f"x_{number:03}" for number in range(BATCH_SIZE + 2)]
    assert names(filled(*ports).take(lambda _: "g2")) == ports


def test_obsolete_move_is_dropped() -> None:
    waiting_moves = filled("r1", "r2")
    assert names(waiting_moves.take(lambda port: "g3" if port == "r1" else "g2")) == ["r2"]
    assert not waiting_moves.routers


def test_latest_move_of_a_port_replaces_the_earlier_one() -> None:
    waiting_moves = filled("r1")
    waiting_moves.add(Move("r1", "g2", "g1"))
    assert waiting_moves.take(lambda _: "g1") == (Move("r1", "g2", "g1"),)
