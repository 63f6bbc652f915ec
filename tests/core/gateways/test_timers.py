"""How long the controller waits before it follows a failover, separates two gateways or believes a failed check."""

from dataclasses import replace

import pytest
from tests.core.gateways.control_room import ControlRoom, declared_router
from tests.core.gateways.decision_support import room_with, seeing
from tests.core.gateways.failback_support import ALL_HEALTHY, LONG_AGO, R1
from tests.core.gateways.health_support import BAD, HOP, NEED, OK, ROUTE, UNKNOWN, Timeline, measured
from tests.core.gateways.partition_support import CONNECTED, CUT, G12, HOLD_DOWN, host, run

from ovenbird.model.objects.kinds import Route
from ovenbird.model.reports.facts import CheckResult, State
from ovenbird.plan.gateways import decision
from ovenbird.plan.gateways.health.checks import Measurements
from ovenbird.plan.gateways.health.partition import PairFault, Partition, PartitionState, evaluate, parse_partitions
from ovenbird.plan.gateways.order.priorities import decide
from ovenbird.plan.gateways.routes import ecmp
from ovenbird.plan.gateways.values import Cause, Failback, Fault


def test_second_failover_is_followed_five_seconds_after_the_first_and_one_after_a_move_after_three():
    def first_followed_s(router, before):
        claimed = replace(router, order=before.order, active="g3", requested="")
        return next(now_s for now_s in range(20) if decide(claimed, before.memory, ALL_HEALTHY, 100 + now_s).cause)

    failed_over = replace(R1, active="g2")
    assert first_followed_s(failed_over, decide(failed_over, LONG_AGO, ALL_HEALTHY, 100)) == 5
    for active, wait_s in (("g2", 3), ("g1", 10)):
        moved = replace(R1, active=active, requested="g2")
        assert first_followed_s(moved, decide(moved, LONG_AGO, ALL_HEALTHY, 100)) == wait_s


@pytest.mark.parametrize(
    ("router", "first"),
    [
        ({"active": "g3"}, "g3"),
        ({"preferred": "g3"}, "g3"),
        ({"active": "g2", "preferred": "g3"}, "g2"),
        ({"active": "g2", "preferred": "g3", "failback": Failback.PREEMPT}, "g3"),
        ({"order": ("g1",)}, "g2"),
    ],
)
def test_drained_gateway_is_replaced_by_the_one_that_causes_the_fewest_moves(router, first):
    result = decide(replace(R1, **router), LONG_AGO, replace(ALL_HEALTHY, drained=frozenset({"g1"})), 100)
    assert (result.order[0], result.cause) == (first, Cause.DRAIN)


@pytest.mark.parametrize(
    ("faults", "first"),
    [
        ({"g3": Fault.DEAD_ROUTE}, "g2"),
        ({"g2": Fault.DEAD_ROUTE, "g3": Fault.DEAD_ROUTE}, "g3"),
        ({"g2": Fault.CUT_OFF, "g3": Fault.CUT_OFF}, "g1"),
    ],
)
def test_last_resort_is_the_gateway_with_the_mildest_fault_and_then_one_that_is_not_drained(faults, first):
    router = replace(R1, avoided=frozenset({"g1", "g3"}), faults={"g1": Fault.CUT_OFF, **faults})
    assert decide(router, LONG_AGO, replace(ALL_HEALTHY, drained=frozenset({"g2"})), 100).order[0] == first


@pytest.mark.parametrize(("cut_s", "is_separated"), [(1002, False), (1002.5, True)])
def test_gateways_that_have_just_come_into_service_are_separated_later(cut_s, is_separated):
    state = run(PartitionState(), CONNECTED, 1000)
    assert not run(state, CUT, cut_s, cut_s + 0.25).partitions
    assert bool(run(state, CUT, cut_s, cut_s + 0.5).partitions) is is_separated


def test_unstable_pair_stays_apart_although_its_session_is_up():
    state = run(PartitionState(), CONNECTED, 1000)
    for now_s in range(1010, 1040):
        state = evaluate(CONNECTED, state, now_s, HOLD_DOWN, unstable={G12})
        assert bool(state.partitions) is (now_s > 1010)
    assert run(state, CONNECTED, 1040, 1047).partitions
    assert not run(state, CONNECTED, 1040, 1048).partitions


DEAD_G1 = Partition(why=PairFault.UNPAIRED, lost="g1", failures_s=(990,))
SEPARATED = Partition(why=PairFault.PARTITION, failures_s=(990,))


@pytest.mark.parametrize(
    ("hosts", "failing", "remaining"),
    [
        pytest.param(CONNECTED, {"g2"}, None, id="the survivor fails"),
        pytest.param(CUT, {"g2"}, SEPARATED, id="their session is still down"),
        pytest.param(CUT, {"g1"}, DEAD_G1, id="the survivor is healthy"),
        pytest.param((replace(CUT[0], is_held=True), *CUT[1:]), {"g2"}, DEAD_G1, id="it has no flows yet"),
        pytest.param((replace(CUT[0], confirms=False), *CUT[1:]), {"g2"}, DEAD_G1, id="it is behind"),
        pytest.param((host("g1", heartbeat_age_s=9, g2=False, n1=True), *CUT[1:]), {"g2"}, DEAD_G1, id="it is silent"),
        pytest.param((*CUT[:2], host("n1", g1=False, g2=True)), {"g2"}, DEAD_G1, id="no host sees it"),
    ],
)
def test_gateway_that_was_dead_skips_its_hold_down_if_the_survivor_fails(hosts, failing, remaining):
    state = evaluate(hosts, PartitionState(partitions={G12: DEAD_G1}), 1000, HOLD_DOWN, failing=failing)
    assert state.partitions.get(G12) == remaining


def test_stored_pair_names_its_dead_gateway_first():
    assert parse_partitions(["unpaired g2 g1"]) == {G12: Partition(why=PairFault.UNPAIRED, lost="g2")}


def test_chassis_are_asked_to_confirm_once_a_second_while_a_needed_gateway_may_be_dead():
    room = room_with("declared")
    room.silent = {"g1"}
    room.run(20)
    assert not room.decide().needs_confirmation, "the other gateway still sees it"
    room.facts["g2"] = seeing(g1=False, n1=True)
    assert room.decide().needs_confirmation
    room.now_s -= 0.5
    assert not room.decide().needs_confirmation
    room.now_s -= 0.5
    assert room.decide().needs_confirmation
    without_active = replace(room.snapshot(), active={"r": None})
    on_the_other = replace(without_active, active={"r": "g2"})
    verdicts = [decision.decide(room.state, seen, room.now_s + 1)[1] for seen in (without_active, on_the_other)]
    assert [verdict.needs_confirmation for verdict in verdicts] == [True, False]


def test_withdrawn_route_needs_an_uninterrupted_hold_down_and_is_forgotten_after_a_quarter_of_an_hour():
    hop, statuses, withdrawn = ("r", "192.0.2.7"), {}, []
    for now_s, state in ((1000, "bad"), (1001, "ok"), (1008, "unknown"), (1009, "ok"), (1016, "ok"), (1017, "ok")):
        statuses = ecmp.evaluate({hop: State(state)}, statuses, now_s, HOLD_DOWN, {})
        withdrawn.append(statuses[hop].is_withdrawn)
    assert withdrawn == [True] * 5 + [False]
    assert ecmp.evaluate({hop: State.OK}, statuses, 1899, HOLD_DOWN, {}) == statuses
    assert ecmp.evaluate({hop: State.OK}, statuses, 1900, HOLD_DOWN, {}) == {}


def test_several_dead_next_hops_of_one_router_are_withdrawn_by_the_reports_of_its_active_gateway():
    vias = "192.0.2.7", "192.0.2.8", "192.0.2.9"
    room = ControlRoom(declared_router("r", tuple(Route(to="10.0.0.0/8", via=via) for via in vias)))
    room.run(1)
    room.failing = {"g1": {f"route via {via} in public" for via in vias[:2]}, "g2": {f"route via {vias[2]} in public"}}
    room.run(1)
    assert room.nb.unreachable_hops == {"r": set(vias[:2])}


def checks(name, **results):
    return Measurements(name=name, is_fresh=True, physnets={"ext": {"uplink": OK, HOP: OK, **results}})


@pytest.mark.parametrize("other", [UNKNOWN, CheckResult(State.OK, missed_probes=3)])
def test_router_does_not_leave_for_a_gateway_that_is_about_to_lose_the_next_hop_too(other):
    timeline = Timeline()
    assert [timeline.at(now_s, measured("g1", hop=BAD), measured("g2", hop=other)) for now_s in (0, 9)] == [set()] * 2


def test_dead_next_hop_of_a_static_route_waits_for_the_route_to_be_withdrawn():
    timeline, need = Timeline(), replace(NEED, routes=frozenset({ROUTE}))
    gateways = checks("g1", **{ROUTE: BAD}), checks("g2", **{ROUTE: OK})
    assert [timeline.at(now_s, *gateways, need=need) for now_s in (100, 101.25, 101.5)] == [set(), set(), {"g1"}]


def test_gateway_that_is_last_to_see_a_shared_next_hop_return_gets_one_and_a_half_seconds():
    timeline = Timeline()
    timeline.at(100, measured("g1", hop=BAD), measured("g2", hop=BAD))
    late = measured("g1", hop=BAD), measured("g2")
    assert [timeline.at(now_s, *late) for now_s in (160, 161.25, 161.5)] == [set(), set(), {"g1"}]
