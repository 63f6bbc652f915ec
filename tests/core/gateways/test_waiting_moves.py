"""Planned moves run in batches that keep a router's gateway ports together and skip obsolete moves."""

from dataclasses import replace

import pytest

from ovenbird.model.reports.facts import BfdReport, HostFacts
from ovenbird.plan.gateways.health.sessions import RETURN_S
from ovenbird.plan.gateways.order.orders import Orders
from ovenbird.plan.gateways.order.rebalance import Move
from ovenbird.plan.gateways.order.waiting_moves import BATCH_SIZE, awaits_sessions, begin_batch, waiting_routers
from ovenbird.plan.objects.rows import Placement


def waiting(*ports):
    """Return orders in which these ports wait for their move from g1 to g2."""
    placement = Placement(routers=dict.fromkeys(ports, (("g2", 100), ("g1", 90))))
    return Orders(placement=placement, waiting={port: Move(port, "g1", "g2") for port in ports})


def batches(orders):
    ports = []
    while orders.waiting:
        orders, moves = begin_batch(orders)
        ports.append([move.router for move in moves])
    return ports


def test_each_move_is_taken_once_in_bounded_batches():
    ports = [f"r{number:03}" for number in range(2 * BATCH_SIZE + 3)]
    expected = [ports[:BATCH_SIZE], ports[BATCH_SIZE : 2 * BATCH_SIZE], ports[2 * BATCH_SIZE :]]
    assert batches(waiting(*reversed(ports))) == expected


def test_gateway_ports_of_one_router_stay_in_one_batch():
    singles = [f"r{number:03}" for number in range(BATCH_SIZE - 1)]
    orders = waiting(*singles, "x", "x_b", "x_c", "y")
    assert batches(orders) == [singles, ["x", "x_b", "x_c", "y"]]
    assert waiting_routers(begin_batch(orders)[0]) == {"x", "y"}


def test_router_with_more_ports_than_the_batch_size_still_moves():
    ports = [f"x_{number:03}" for number in range(BATCH_SIZE + 2)]
    assert batches(waiting(*ports)) == [ports]


def test_batch_has_one_old_gateway():
    orders = waiting("a", "b", "c")
    orders.waiting["b"] = Move("b", "g3", "g2")
    assert batches(orders) == [["a", "c"], ["b"]]


def test_obsolete_move_is_dropped():
    orders = waiting("r1", "r2")
    overruled = Placement(routers={**orders.placement.routers, "r1": (("g3", 100),)})
    assert batches(replace(orders, placement=overruled)) == [["r2"]]


def test_router_waits_with_all_its_ports_while_one_is_being_copied():
    orders, moves = begin_batch(waiting("r1", "r1_other", "r2"), held={"r1_other"})
    assert [move.router for move in moves] == ["r2"]
    assert batches(orders) == [["r1", "r1_other"]]


def test_no_gateway_both_takes_and_loses_a_port_in_one_batch():
    moves = [Move("a", "g1", "g2"), Move("b", "g2", "g3"), Move("c", "g3", "g1"), Move("d", "g1", "g3")]
    placement = Placement(routers={move.router: ((move.after, 100),) for move in moves})
    orders = Orders(placement=placement, waiting={move.router: move for move in moves})
    assert batches(orders) == [["a", "d"], ["b"], ["c"]]


@pytest.mark.parametrize(
    ("peer", "state", "senders", "healthy_s", "waits"),
    [
        ("g2", "init", {"n1"}, 0.2, True),
        ("g2", "down", {"n1", "silent"}, 0.2, True),
        ("g2", "up", {"n1", "silent"}, 0.2, False),
        ("g2", "down", {"n1"}, RETURN_S, False),
        ("g2", "down", set(), 0.2, False),
        ("g1", "down", {"n1"}, 0.2, False),
    ],
)
def test_move_to_a_gateway_that_has_just_returned_waits_for_its_senders(peer, state, senders, healthy_s, waits):
    reports = {"n1": HostFacts(bfd=(BfdReport(chassis=peer, state=state),))}
    assert awaits_sessions(Move("r1", "g1", "g2"), senders, reports, healthy_s) is waits
