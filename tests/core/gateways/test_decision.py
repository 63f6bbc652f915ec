"""The rules of the placement decision, as an operator sees them. Most hold for declared and foreign routers alike."""

from dataclasses import replace

import pytest
from tests.core.gateways.control_room import (
    NEXT_HOP,
    PUBLIC,
    ControlRoom,
    declared_router,
    foreign_port,
    gateway_list,
)
from tests.core.gateways.decision_support import THREE, TWO, losing, room_with, seeing

from ovenbird.model.objects.kinds import Key, Route
from ovenbird.model.reports.facts import BfdReport, CheckResult, GatewayHealthReport, SouthboundReport, State
from ovenbird.plan.gateways.decision import HealthChanged, PairChanged, RouteChanged
from ovenbird.plan.gateways.foreign.states import MAX_OVERWRITES
from ovenbird.plan.gateways.health.partition import PairFault
from ovenbird.plan.gateways.order.orders import RESTORE_WAIT_S
from ovenbird.plan.gateways.order.priorities import PENDING_S
from ovenbird.plan.gateways.order.rebalance import Move
from ovenbird.plan.gateways.requirements import OVN_CONTROLLER, UPLINK
from ovenbird.plan.gateways.values import Cause
from ovenbird.plan.objects.inventory import Inventory

both_kinds = pytest.mark.parametrize("kind", ["declared", "foreign"])


@both_kinds
@pytest.mark.parametrize("check", [UPLINK, NEXT_HOP])
def test_router_fails_back_a_minute_after_the_fault_has_ended(kind, check):
    room = room_with(kind)
    room.failing["g1"] = {check}
    room.run(100)
    assert (room.promotions, room.moves) == ([("r", "g2", Cause.UNFIT)], [])
    room.failing["g1"] = set()
    assert room.seconds_until_on("r", "g1") == 60
    assert room.moves == [Move("r", "g2", "g1")]
    why = f"{check}: it fails"
    assert room.events == [HealthChanged(gateway="g1", physnet="ext", is_healthy=ok, why=why) for ok in (False, True)]


def test_router_fails_back_a_minute_after_the_loss_has_ended():
    room = room_with("declared")
    room.move_on_loss()
    room.facts |= {"g1": losing(5), "g2": losing(0)}
    room.run(100)
    assert room.active("r") == "g2"
    assert room.state.assessment.reasons == {("g1", "ext"): "its tunnels to n1 lose 5 % of full-size packets"}
    room.facts["g1"] = losing(0)
    assert room.seconds_until_on("r", "g1") == 60


@both_kinds
@pytest.mark.parametrize("gateways", [TWO, THREE])
def test_undrain_cancels_a_move_that_has_not_begun(kind, gateways):
    room = room_with(kind, gateways)
    room.held, room.drained = {"r"}, {"g1"}
    room.run(2)
    room.held, room.drained = set(), set()
    room.run(100)
    assert (room.order("r"), room.moves) == (gateways, [])


@both_kinds
def test_undrain_of_another_gateway_cancels_no_move(kind):
    room = room_with(kind, THREE)
    room.held, room.drained = {"r"}, {"g1", "g3"}
    room.run(2)
    room.held, room.drained = set(), {"g1"}
    room.run(2)
    assert room.moves == [Move("r", "g1", "g2")]


@both_kinds
def test_move_that_has_not_begun_is_put_off_while_a_host_cannot_follow(kind):
    room = room_with(kind)
    room.held, room.drained = {"r"}, {"g1"}
    room.run(2)
    room.facts["n1"] = {"controller": "not connected"}
    room.run(1)
    room.held = set()
    room.run(30)
    assert room.moves == []
    room.facts["n1"] = {}
    room.run(2)
    assert room.moves == [Move("r", "g1", "g2")]


def test_undrain_does_not_cancel_a_requested_move():
    room = room_with("declared")
    room.held, room.drained = {"r"}, {"g1"}
    room.request("r", "g2")
    room.run(2)
    room.held, room.drained = set(), set()
    room.run(2)
    assert room.moves == [Move("r", "g1", "g2")]


@both_kinds
def test_router_leaves_an_undrained_gateway_that_has_failed_meanwhile(kind):
    room = room_with(kind)
    room.held, room.drained = {"r"}, {"g1"}
    room.run(2)
    room.failing["g1"] = {UPLINK}
    room.run(2)
    room.held, room.drained = set(), set()
    room.run(1)
    assert room.active("r") == "g2"


def test_fault_of_all_gateways_does_not_delay_a_failback():
    room = room_with("declared")
    room.drained = {"g1"}
    room.run(1)
    room.drained = set()
    room.failing = {"g1": {NEXT_HOP}, "g2": {NEXT_HOP}}
    assert room.seconds_until_on("r", "g1") == 60


@both_kinds
@pytest.mark.parametrize("check", [UPLINK, NEXT_HOP])
def test_drained_gateway_is_the_last_resort(kind, check):
    room = room_with(kind)
    room.drained = {"g1"}
    room.run(5)
    room.failing["g2"] = {check}
    assert room.seconds_until_on("r", "g1") <= 2
    room.run(100)
    room.failing["g2"] = set()
    assert room.seconds_until_on("r", "g2") == 11, "it leaves again after the hold-down"
    assert [cause for _, _, cause in room.promotions] == [Cause.DRAIN, Cause.UNFIT, Cause.DRAIN]


def test_drained_gateway_is_the_last_resort_of_a_gateway_router():
    room = room_with("declared", mode="gateway-router")
    room.drained = {"g1"}
    room.run(5)
    room.off = {"g2"}
    room.run_past_doubt()
    assert room.promotions[-1] == ("r", "g1", Cause.FAILOVER)


def test_drained_gateway_stays_empty_while_the_other_one_still_forwards():
    room = room_with("declared")
    room.move_on_loss()
    room.drained = {"g1"}
    room.run(5)
    room.failing["g2"] = {OVN_CONTROLLER}
    room.run(30)
    room.failing["g2"] = set()
    room.facts |= {"g1": losing(0), "g2": losing(5)}
    room.run(60)
    assert room.promotions == [("r", "g2", Cause.DRAIN)]
    assert room.state.assessment.reasons == {}


def test_heavy_loss_moves_a_router_to_a_drained_gateway_until_the_loss_has_ended():
    room = room_with("declared")
    room.move_on_loss()
    room.drained = {"g1"}
    room.facts |= {"g1": losing(0), "g2": losing(0)}
    room.run(5)
    room.facts["g2"] = losing(10)
    assert room.seconds_until_on("r", "g1") <= 5
    room.facts["g2"] = losing(8)
    room.run(100)
    assert room.active("r") == "g1"
    room.facts["g2"] = losing(0)
    assert room.seconds_until_on("r", "g2") == 11


@both_kinds
def test_drained_standby_comes_before_one_without_a_carrier(kind):
    room = room_with(kind, THREE)
    room.drained = {"g3"}
    room.failing["g2"] = {UPLINK}
    room.run(2)
    assert room.order("r") == ("g1", "g3", "g2")


@both_kinds
def test_router_leaves_the_gateway_that_ovn_chose_for_one_with_a_milder_fault(kind):
    room = room_with(kind, THREE)
    room.failing |= {"g2": {NEXT_HOP}, "g3": {NEXT_HOP}}
    room.run(5)
    room.off = {"g1"}
    room.run(20)
    assert room.active("r") == "g2"
    room.failing["g2"] = {UPLINK}
    assert room.seconds_until_on("r", "g3") == 1


@pytest.mark.parametrize("failback", ["delayed", "preempt"])
def test_router_never_moves_to_a_broken_gateway_while_the_agent_of_its_own_is_down(failback):
    room = room_with("declared", failback=failback)
    room.drained = {"g1"}
    room.run(1)
    room.silent = {"g2"}
    room.run(20)
    room.failing["g1"] = {UPLINK}
    room.drained = set()
    room.run(100)
    assert room.active("r") == "g2"


@both_kinds
@pytest.mark.parametrize("reporting", [("n1",), ("g1", "g2", "n1")])
def test_claim_that_is_ahead_of_the_reports_after_a_shared_outage_is_not_followed(kind, reporting, monkeypatch):
    room = room_with(kind)
    for host in reporting:
        room.facts[host] = {"bfd": tuple(BfdReport(chassis=peer, state="down") for peer in room.facts if peer != host)}
    monkeypatch.setattr(room, "active", lambda _port: "g2")
    room.run(2)
    assert (room.order("r"), room.promotions) == (("g1", "g2"), [])


@both_kinds
def test_failover_is_followed_so_that_the_old_gateway_does_not_preempt(kind):
    room = room_with(kind)
    room.off = {"g1"}
    room.run_past_doubt()
    assert (room.order("r"), room.promotions, room.moves) == (("g2", "g1"), [("r", "g2", Cause.FAILOVER)], [])
    room.off = set()
    assert room.seconds_until_on("r", "g1") == 61


@both_kinds
def test_request_waits_for_its_gateway_and_is_carried_out_once(kind):
    room = room_with(kind)
    room.facts["g2"] = {"held": True}
    room.request("r", "g2", Cause.REBALANCE)
    room.run(5)
    assert room.active("r") == "g1"
    room.facts["g2"] = {}
    room.run(1)
    assert (room.moves, room.promotions) == ([Move("r", "g1", "g2")], [("r", "g2", Cause.REBALANCE)])
    room.drained = {"g2"}
    room.run(1)
    room.drained = set()
    room.change_controller()
    assert room.seconds_until_on("r", "g2") == 61, "this is a failback, for which the new controller waits anew"


@both_kinds
def test_planned_move_that_waits_is_not_written_and_is_no_failover(kind):
    room = room_with(kind)
    room.held = {"r"}
    room.request("r", "g2")
    room.run(2 * int(PENDING_S))
    assert (room.order("r"), room.moves) == (TWO, [])
    room.held = set()
    room.run(1)
    assert (room.active("r"), room.promotions) == ("g2", [("r", "g2", Cause.MOVE)])


def test_gateway_that_shuts_down_hands_its_routers_over():
    room = room_with("declared")
    room.facts["g1"] = {"leaving": True}
    room.run(1)
    assert room.moves == [Move("r", "g1", "g2")]


@pytest.mark.parametrize(("held", "active"), [(False, "g1"), (True, "g2")])
def test_drain_waits_for_a_sender_without_ovn_controller_unless_that_has_no_flows(held, active):
    room = room_with("declared")
    room.facts["n1"] = {"controller": "not connected", "held": held}
    room.drained = {"g1"}
    room.run(5)
    assert room.active("r") == active
    room.facts["n1"] = {}
    assert room.seconds_until_on("r", "g2") <= 1


def test_ports_that_share_an_order_move_together():
    shared = gateway_list("list", TWO)
    foreign = [foreign_port(name, shared, is_shared=True) for name in ("f1", "f2")]
    declared = [declared_router(name, mode="shared") for name in ("a", "b")]
    room = ControlRoom(*declared, declared_router("c"), foreign=foreign)
    room.run(1)
    room.request("b", "g2")
    room.request("f2", "g2")
    room.run(1)
    assert room.moves == [Move(name, "g1", "g2") for name in ("a", "b", "f1", "f2")]


@both_kinds
def test_partitioned_standby_is_taken_out_until_after_the_hold_down(kind):
    room = room_with(kind)
    room.facts |= {"g1": seeing(g2=False, n1=True), "g2": seeing(g1=False, n1=True)}
    room.run(1)
    assert room.state.recheck_s < 0.3
    assert room.state.pairs.fault_between("g2", "g1") is PairFault.PARTITION
    room.run(1)
    room.change_controller()
    room.run(1)
    assert room.order("r") == ("g1",)
    room.facts |= {"g1": {}, "g2": {}}
    room.run(11)
    assert (room.order("r"), room.promotions) == (TWO, [])
    assert [event.is_apart for event in room.events if isinstance(event, PairChanged)] == [True, False]
    assert room.state.pairs.fault_between("g2", "g1") is None
    assert room.state.recheck_s > 1


@both_kinds
def test_dead_gateway_is_taken_out_when_the_survivor_has_no_other_peer(kind):
    room = room_with(kind)
    room.off = {"g1", "n1"}
    room.facts["g2"] = {"southbound": SouthboundReport(failed_peer="g1")}
    room.run(1)
    assert (room.order("r"), room.promotions) == (("g2",), [("r", "g2", Cause.UNPAIRED)])


def test_dead_next_hop_of_an_ecmp_route_stays_withdrawn_under_the_next_controller():
    routes = tuple(Route(to="10.0.0.0/8", via=via) for via in ("192.0.2.7", "192.0.2.8"))
    room = ControlRoom(declared_router("r", routes))
    check = "route via 192.0.2.7 in public"
    room.run(1)
    room.failing = {"g1": {check}, "g2": {check}}
    room.run(1)
    room.change_controller()
    room.failing = {"g1": set(), "g2": set()}
    room.run(30)
    assert room.nb.unreachable_hops == {"r": {"192.0.2.7"}}, "unknown is not healthy"
    room.facts["g1"] = {"fitness": GatewayHealthReport(physnets={"ext": {check: CheckResult(State.OK)}})}
    room.run(11)
    assert room.nb.unreachable_hops == {}
    assert room.events == [RouteChanged(port="r", via="192.0.2.7", is_withdrawn=is_out) for is_out in (True, False)]


def test_new_router_avoids_a_drained_gateway_and_a_deleted_one_is_forgotten():
    room = room_with("declared")
    room.drained = {"g2"}
    room.run(1)
    room.inventory.put(declared_router("s"))
    room.inventory.remove(Key("Router", "r"))
    room.run(1)
    assert (list(room.nb.routers), room.order("s")) == (["s"], TWO)
    assert room.state.orders.memories.keys() == {"s"}


def overwrite(room, order=TWO):
    """Write the list of r as its owner does."""
    room.foreign["r"] = replace(room.foreign["r"], gateways=gateway_list("list", order))


def test_foreign_router_follows_its_owners_new_preference():
    room = room_with("foreign")
    overwrite(room, ("g2", "g1"))
    room.run(100)
    assert (room.active("r"), room.writes, room.promotions) == ("g2", 0, [])


def test_list_is_left_to_an_owner_that_keeps_overwriting_it_until_there_is_a_new_reason():
    room = room_with("foreign")
    room.drained = {"g1"}
    for _ in range(10):
        room.run(2)
        overwrite(room)
    room.run(1)
    assert (room.active("r"), room.writes) == ("g1", MAX_OVERWRITES)
    (problem,) = room.state.orders.lists["list"].problems
    assert problem.startswith("should be on g2, but")
    room.request("r", "g2")
    room.run(1)
    assert (room.active("r"), room.state.orders.lists["list"].problems) == ("g2", ())


def test_network_group_follows_its_router_and_a_dispute_over_it_does_not_hold_the_router():
    room = room_with("foreign", THREE)
    groups = (gateway_list("network", THREE),)
    room.drained = {"g1"}
    orders = []
    for _ in range(MAX_OVERWRITES + 1):
        room.foreign["r"] = replace(room.foreign["r"], network_groups=groups)
        room.run(2)
        orders.append(room.foreign["r"].network_groups[0].order[0])
    assert (orders, room.active("r")) == (["g2"] * MAX_OVERWRITES + ["g1"], "g2")
    (problem,) = room.state.orders.lists["list"].problems
    assert problem.startswith("should have its external ports on g2, but")


@pytest.mark.parametrize(("ready_after_s", "moves"), [(5, [Move("r", "g2", "g1")]), (100, [])])
def test_list_is_restored_when_its_first_gateway_is_ready_or_after_a_wait(ready_after_s, moves):
    room = room_with("foreign")
    room.drained = {"g1"}
    room.run(2)
    room.moves.clear()
    room.cluster = replace(room.cluster, manage_foreign_routers=False)
    room.facts["g1"] = {"held": True}
    room.change_controller()
    room.run(int(min(ready_after_s, RESTORE_WAIT_S)) - 1)
    assert room.active("r") == "g2"
    room.facts["g1"] = {"held": ready_after_s > RESTORE_WAIT_S}
    room.run(1)
    assert (room.foreign["r"].gateways, room.moves) == (gateway_list("list", TWO), moves)


def test_hold_down_ends_when_the_other_gateways_are_dead_or_broken():
    room = room_with("declared", THREE)
    room.off = {"g3"}
    room.run(20)
    room.failing["g1"] = {UPLINK}
    room.run(2)
    room.failing = {"g1": set(), "g2": {UPLINK}, "g3": set()}
    assert room.seconds_until_on("r", "g1") <= 2


def test_gateway_that_has_just_returned_takes_over_from_a_survivor_that_fails():
    room = room_with("declared")
    room.off = {"g1", "n1"}
    room.facts["g2"] = {"southbound": SouthboundReport(failed_peer="g1")}
    room.run(20)
    room.off = {"n1"}
    room.facts["g2"] = {}
    room.run(3)
    assert room.order("r") == ("g2",)
    room.failing["g2"] = {UPLINK}
    room.run(1)
    assert room.order("r") == ("g1", "g2")


def test_drained_survivor_comes_first_so_that_the_dead_gateway_does_not_preempt():
    room = room_with("declared")
    room.drained = {"g2"}
    room.off = {"g1"}
    room.run_past_doubt()
    assert room.order("r") == ("g2", "g1")


@pytest.mark.parametrize("checks", [{UPLINK: CheckResult()}, {OVN_CONTROLLER: CheckResult(State.OK)}])
def test_check_without_a_result_is_no_recovery(checks):
    room = room_with("declared", THREE)
    room.failing |= {"g1": {UPLINK}, "g2": {NEXT_HOP}}
    room.run(5)
    room.off = {"g3"}
    room.run(20)
    assert room.active("r") == "g2"
    room.facts["g1"] = {"fitness": GatewayHealthReport(physnets={"ext": checks})}
    room.run(20)
    assert room.active("r") == "g2"


@both_kinds
def test_planned_move_waits_until_a_gateway_that_has_rejoined_has_its_bfd_sessions(kind):
    room = room_with(kind)
    room.facts |= {"g1": seeing(g2=False, n1=True), "g2": seeing(g1=False, n1=True)}
    room.run(2)
    room.drained = {"g1"}
    room.facts |= {"g1": {}, "g2": {}}
    room.run(11)
    assert room.order("r") == TWO
    assert room.seconds_until_on("r", "g2") == 3


@both_kinds
def test_drained_standby_comes_before_one_that_cannot_claim_the_router(kind):
    room = room_with(kind, THREE)
    room.failing["g2"] = {OVN_CONTROLLER}
    room.facts["g2"] = {"controller": "unknown"}
    room.drained = {"g3"}
    room.run(5)
    assert room.order("r") == ("g1", "g3", "g2")


def test_only_a_new_router_inherits_what_the_others_know_about_a_gateway():
    routes = (Route(to="10.9.0.0/16", via="192.0.2.7"),)
    room = ControlRoom(declared_router("a", routes), declared_router("b"))
    room.run(5)
    check = {"route via 192.0.2.7 in public": CheckResult(State.BAD)}
    room.facts["g1"]["fitness"] = GatewayHealthReport(physnets={"ext": check})
    room.facts["g2"]["fitness"] = GatewayHealthReport(physnets={"ext": dict.fromkeys(check, CheckResult(State.OK))})
    room.run(3)
    room.facts["g1"]["fitness"] = room.facts["g2"]["fitness"]
    room.inventory = Inventory([PUBLIC, *(declared_router(name, routes) for name in "abc")])
    room.run(1)
    assert room.state.assessment.avoided == {"a": {"g1"}, "c": {"g1"}}
