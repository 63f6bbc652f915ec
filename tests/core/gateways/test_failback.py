"""Gateway order after failover, drain and failback. Unknown state moves nothing, and no group is ever emptied."""

from dataclasses import replace

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from tests.core.gateways.failback_support import ALL_HEALTHY, LONG_AGO, NAMES, R1

from ovenbird.model.errors import Refused
from ovenbird.model.reports.heartbeat import HEARTBEAT_STALE_S
from ovenbird.plan.gateways.health.readiness import BEHIND_S, GatewayFacts, ReadinessState, advance, evaluate_readiness
from ovenbird.plan.gateways.order.priorities import (
    ADOPT_EVERY_S,
    NEW_ORDER_S,
    PENDING_S,
    FailbackState,
    decide,
    merge_group,
)
from ovenbird.plan.gateways.order.rebalance import Assignment, Move, rebalance
from ovenbird.plan.gateways.order.requests import drain_moves, rebalancing, single_move, undrain_moves
from ovenbird.plan.gateways.values import Cause, Failback, Fault, Gateways, RouterState

LOST_S = 300.0


def test_failover_reorders_and_keeps_the_preferred_gateway():
    decision = decide(replace(R1, active="g2"), LONG_AGO, ALL_HEALTHY, 100.0)
    assert (decision.order, decision.preferred, decision.cause) == (("g2", "g1", "g3"), "g1", Cause.FAILOVER)


def test_first_standby_is_in_another_zone_unless_a_failover_is_in_progress():
    zoned = replace(ALL_HEALTHY, zones={"g1": "a", "g2": "a", "g3": "b"})
    assert decide(R1, LONG_AGO, zoned, 100.0).order == ("g1", "g3", "g2")
    assert decide(replace(R1, order=NAMES[:2], count=2), LONG_AGO, zoned, 100.0).order == ("g1", "g3")
    assert decide(replace(R1, active=None), LONG_AGO, zoned, 100.0).order == NAMES
    for name in ("g1", "g3"):
        assert decide(R1, LONG_AGO, replace(zoned, dead=frozenset({name})), 100.0).order == NAMES


def test_delayed_failback_waits_until_the_preferred_gateway_has_been_healthy_long_enough():
    away = replace(R1, order=("g2", "g1", "g3"), active="g2")
    good = replace(ALL_HEALTHY, healthy_since_s={**ALL_HEALTHY.healthy_since_s, "g1": 100.0})
    assert decide(away, LONG_AGO, good, 159.9).cause is None
    decision = decide(away, LONG_AGO, good, 160.0)
    assert (decision.order, decision.cause) == (NAMES, Cause.FAILBACK)
    assert decide(away, LONG_AGO, replace(good, not_rejoined=frozenset({"n1"})), 160.0).cause is None
    # At most one move per delay, however long the preferred gateway has been healthy.
    assert decide(away, replace(LONG_AGO, changed_s=110.0), good, 169.0).cause is None


def test_claim_while_bfd_comes_up_is_no_failover_from_a_gateway_that_has_not_joined_a_restored_cluster():
    restored = replace(ALL_HEALTHY, not_rejoined=frozenset({"g1"}))
    assert decide(replace(R1, active="g2"), LONG_AGO, restored, 100.0).order == NAMES


def test_manual_policy_never_fails_back_and_preempt_never_reorders():
    away = replace(R1, order=("g2", "g1", "g3"), active="g2")
    assert decide(replace(away, failback=Failback.MANUAL), LONG_AGO, ALL_HEALTHY, 1e9).cause is None
    failed_over = replace(R1, active="g2", failback=Failback.PREEMPT)
    assert decide(failed_over, LONG_AGO, ALL_HEALTHY, 1e9).order == NAMES


def test_newly_prioritized_gateway_gets_time_to_become_active():
    moved = FailbackState(changed_s=100.0, settled=False)
    late = replace(R1, order=("g2", "g1", "g3"), preferred="g2", active="g1")
    assert decide(late, moved, ALL_HEALTHY, 100.0 + PENDING_S - 1).cause is None
    assert decide(late, moved, ALL_HEALTHY, 100.0 + PENDING_S).cause is Cause.FAILOVER
    died = replace(ALL_HEALTHY, dead=frozenset({"g2"}))
    assert decide(late, moved, died, 100.0 + NEW_ORDER_S - 1).cause is None
    assert decide(late, moved, died, 100.0 + NEW_ORDER_S).cause is Cause.FAILOVER, (
        "otherwise g2 would preempt on its return"
    )


def test_request_for_the_current_first_gateway_restarts_the_wait():
    waiting = replace(R1, order=("g2", "g1", "g3"), active="g1", requested="g2")
    requested = decide(waiting, LONG_AGO, ALL_HEALTHY, 100.0)
    assert (requested.order[0], requested.preferred, requested.cause) == ("g2", "g2", None)
    assert decide(replace(waiting, requested="", preferred="g2"), requested.memory, ALL_HEALTHY, 101.0).order[0] == "g2"


def test_transient_claims_of_a_new_router_are_ignored():
    new = decide(R1, None, ALL_HEALTHY, 100.0).memory
    assert new.settled
    claimed = replace(R1, active="g2")
    assert decide(claimed, new, ALL_HEALTHY, 100.2).cause is None
    assert decide(claimed, new, ALL_HEALTHY, 100.0 + NEW_ORDER_S).cause is Cause.FAILOVER


def test_reordering_is_rate_limited_when_gateways_compete():
    fighting = replace(R1, active="g2")
    first = decide(fighting, LONG_AGO, ALL_HEALTHY, 100.0)
    other = replace(R1, order=first.order, active="g1")
    settled = replace(first.memory, settled=True)
    assert decide(other, settled, ALL_HEALTHY, 100.5).cause is None
    assert decide(other, settled, ALL_HEALTHY, 100.0 + ADOPT_EVERY_S).cause is Cause.FAILOVER


def test_drained_gateway_goes_last_and_stays_a_member_during_the_move():
    drained = replace(ALL_HEALTHY, drained=frozenset({"g1"}))
    decision = decide(R1, LONG_AGO, drained, 1.0)
    assert (decision.order, decision.cause) == (("g2", "g3", "g1"), Cause.DRAIN)
    only = replace(R1, order=("g1",), count=1)
    decision = decide(only, LONG_AGO, drained, 1.0)
    assert decision.order == ("g2", "g1")
    assert decide(replace(only, order=decision.order, active="g2"), decision.memory, drained, 2.0).order == ("g2",)


def test_unhealthy_gateway_is_treated_as_drained_unless_there_is_no_replacement():
    assert decide(R1, LONG_AGO, replace(ALL_HEALTHY, avoided=frozenset({"g1"})), 1.0).cause is Cause.UNFIT
    nobody = Gateways(drained=frozenset({"g1"}))
    assert decide(R1, LONG_AGO, nobody, 1.0).order[0] == "g1"
    everybody = replace(ALL_HEALTHY, avoided=frozenset(NAMES))
    assert decide(R1, LONG_AGO, everybody, 1.0).order == NAMES


@pytest.mark.parametrize(("fault", "first"), [(Fault.CUT_OFF, "g2"), (Fault.HEAVY_LOSS, "g3")])
def test_router_that_is_down_goes_to_its_first_standby_and_not_to_its_preferred_gateway(fault, first):
    away = replace(R1, preferred="g3", failback=Failback.MANUAL, faults={"g1": fault})
    assert decide(away, LONG_AGO, replace(ALL_HEALTHY, avoided=frozenset({"g1"})), 1.0).order[0] == first


def test_move_request_changes_the_first_and_the_preferred_gateway():
    decision = decide(replace(R1, requested="g3"), LONG_AGO, ALL_HEALTHY, 1.0)
    assert (decision.order[0], decision.preferred, decision.cause) == ("g3", "g3", Cause.MOVE)


router_states = st.builds(
    lambda order, preferred, requested, active, failback, count: RouterState(
        name="r",
        order=tuple(order),
        eligible=frozenset(NAMES),
        preferred=preferred,
        requested=requested,
        active=active,
        failback=failback,
        count=count,
    ),
    st.lists(st.sampled_from(NAMES), min_size=1, unique=True),
    st.sampled_from((*NAMES, "gone")),
    st.sampled_from(("", *NAMES, "gone")),
    st.sampled_from((None, *NAMES)),
    st.sampled_from(Failback),
    st.integers(1, 3),
)
known = st.builds(
    Gateways,
    drained=st.frozensets(st.sampled_from(NAMES)),
    avoided=st.frozensets(st.sampled_from(NAMES)),
    healthy_since_s=st.dictionaries(st.sampled_from(NAMES), st.floats(0, 100)),
)
memories = st.none() | st.builds(FailbackState, changed_s=st.floats(0, 100), settled=st.booleans())


@given(router_states, memories, known, st.floats(100, 300))
@example(
    RouterState(
        name="r1", order=("g2",), eligible=frozenset(NAMES), preferred="g3", active="g1", failback=Failback.PREEMPT
    ),
    None,
    Gateways(avoided=frozenset({"g2"}), healthy_since_s={"g1": 0.0, "g3": 0.0}),
    100.0,
)
def test_no_group_is_emptied_and_the_decision_is_idempotent(router, memory, gateways, now_s):
    decision = decide(router, memory, gateways, now_s)
    assert decision.order
    assert len(set(decision.order)) == len(decision.order)
    assert router.active is None or router.active not in router.order or router.active in decision.order
    again = decide(
        replace(router, order=decision.order, preferred=decision.preferred, requested=""),
        decision.memory,
        gateways,
        now_s,
    )
    assert (again.order, again.preferred) == (decision.order, decision.preferred)


@given(router_states, memories, known, st.floats(100, 300))
@example(replace(R1, active=None), None, Gateways(avoided=frozenset(NAMES), healthy_since_s={"g2": 0.0}), 100.0)
def test_only_a_healthy_or_active_gateway_is_put_first(router, memory, gateways, now_s):
    decision = decide(router, memory, gateways, now_s)
    if decision.order[0] != router.order[0]:
        first = decision.order[0]
        if (
            first in gateways.drained_or_avoided
        ):  # the last resort, for an unhealthy first gateway that cannot take the router
            leader = router.order[0]
            assert leader in gateways.avoided and leader != router.active and leader not in gateways.healthy_since_s
            assert gateways.drained_or_avoided.issuperset(gateways.healthy_since_s)
        assert first in gateways.healthy_since_s or first == router.active


@given(router_states, memories, st.floats(100, 300))
def test_nothing_moves_when_the_state_is_unknown(router, memory, now_s):
    decision = decide(replace(router, active=None), memory, Gateways(), now_s)
    assert decision.order[0] == router.order[0]


# Readiness.

HEALTHY = GatewayFacts(
    name="g1",
    registered=True,
    behind=False,
    heartbeat_age_s=1.0,
    daemons_run=True,
    connected=True,
    bfd=(True, False),
    incarnation="a",
)


@pytest.mark.parametrize(
    ("fields", "good"),
    [
        ({}, True),
        ({"registered": False}, False),
        ({"registered": None}, None),
        ({"heartbeat_age_s": HEARTBEAT_STALE_S + 1}, None),
        ({"heartbeat_age_s": None, "connected": False}, None),
        ({"daemons_run": False}, False),
        ({"connected": None}, None),
        ({"held": True}, False),
        ({"held": None}, None),
        ({"dead": True}, False),
        ({"bfd": (False,)}, False),
        ({"bfd": (None, False)}, None),
        ({"bfd": ()}, True),
        ({"behind": None}, None),
    ],
)
def test_healthy_requires_all_evidence(fields, good):
    found = evaluate_readiness(replace(HEALTHY, **fields))
    assert found.healthy is good
    assert bool(found.why) is (good is not True)


class Watch:
    state = ReadinessState()

    def update(self, gateways, now_s):
        self.state = advance(self.state, gateways, now_s, LOST_S)
        return self.state.healthy_since_s


def test_healthy_since_resets_on_restart_but_not_on_a_short_lag():
    watch = Watch()
    assert watch.update([HEALTHY], 1.0) == {"g1": 1.0}
    behind = replace(HEALTHY, behind=True)
    assert watch.update([behind], 2.0) == {"g1": 1.0}
    assert watch.update([HEALTHY], 3.0) == {"g1": 1.0}
    assert watch.update([replace(HEALTHY, incarnation="b")], 4.0) == {"g1": 4.0}
    watch.update([replace(behind, incarnation="b")], 5.0)
    assert watch.update([replace(behind, incarnation="b")], 5.0 + BEHIND_S) == {}


def test_gateway_counts_as_lost_only_after_being_unhealthy_for_long():
    watch = Watch()
    off = replace(HEALTHY, name="g2", daemons_run=False)
    watch.update([HEALTHY, off], 0.0)
    watch.update([HEALTHY, off], LOST_S - 1)
    assert watch.state.lost == frozenset()
    watch.update([HEALTHY, off], LOST_S)
    assert watch.state.lost == {"g2"}
    watch.update([HEALTHY, replace(off, daemons_run=True)], LOST_S + 1)
    assert watch.state.lost == frozenset()
    for now_s in (LOST_S + 2, LOST_S * 2 + 2):
        watch.update([HEALTHY, off], now_s)
    watch.update([replace(HEALTHY, registered=None), replace(off, registered=None)], LOST_S * 3)
    assert watch.state.lost == frozenset(), "no gateway is known to be healthy, so the fault is in our own view"


def test_first_gateway_to_report_after_a_long_outage_does_not_make_the_others_lost():
    watch = Watch()
    g1, g2, g3 = (replace(HEALTHY, name=name, heartbeat_age_s=None) for name in ("g1", "g2", "g3"))
    for now_s in (0.0, LOST_S):
        watch.update([HEALTHY, replace(HEALTHY, name="g2"), g3], now_s)
    for now_s in (LOST_S + 1, LOST_S * 3):
        watch.update([g1, g2, g3], now_s)
    watch.update([HEALTHY, g2, g3], LOST_S * 3 + 1)
    assert watch.state.lost == {"g3"}
    watch.update([HEALTHY, g2, g3], LOST_S * 4 + 1)
    assert watch.state.lost == {"g2", "g3"}


def test_lost_gateway_goes_last_without_moving_traffic():
    lost = Gateways(healthy_since_s={"g1": 0.0, "g3": 0.0}, lost=frozenset({"g2"}))
    decision = decide(R1, LONG_AGO, lost, 1000.0)
    assert (decision.order, decision.cause) == (("g1", "g3", "g2"), None)
    serving = replace(R1, order=("g2", "g1", "g3"), active="g2")
    assert decide(replace(serving, preferred="g2"), LONG_AGO, lost, 1000.0).order[0] == "g2"


# Operator requests.


def test_last_gateway_is_not_drained_unless_forced():
    drained = replace(ALL_HEALTHY, drained=frozenset({"g2", "g3"}))
    with pytest.raises(Refused) as refused:
        drain_moves("g1", NAMES, [R1], drained, force=False)
    assert refused.value.code == "last_gateway"
    assert drain_moves("g1", NAMES, [R1], drained, force=True) == ()
    assert drain_moves("g1", NAMES, [R1], ALL_HEALTHY, force=False) == (Move("r1", "g1", "g2"),)
    with pytest.raises(Refused):
        drain_moves("g1", NAMES, [R1], Gateways(healthy_since_s={"g1": 0.0}), force=False)


def test_undrain_lists_the_pending_failbacks():
    drained = replace(ALL_HEALTHY, drained=frozenset({"g1"}))
    away = replace(R1, order=("g2", "g3", "g1"), active="g2")
    (later,) = undrain_moves("g1", NAMES, [away], drained)
    assert (later.move, later.after_s) == (Move("r1", "g2", "g1"), 60)
    assert undrain_moves("g1", NAMES, [replace(away, failback=Failback.MANUAL)], drained) == ()


def test_move_to_a_drained_or_unhealthy_gateway_is_refused():
    for gateways, code in ((replace(ALL_HEALTHY, drained=frozenset({"g2"})), "excluded"), (Gateways(), "not_good")):
        with pytest.raises(Refused) as refused:
            single_move("r1", "g2", NAMES, [R1], gateways, force=False)
        assert refused.value.code == code
    assert single_move("r1", "g1", NAMES, [R1], ALL_HEALTHY, force=False) == ()


@given(st.lists(st.sampled_from(NAMES), max_size=40), st.integers(1, 3))
def test_rebalance_is_even_minimal_and_idempotent(places, healthy_count):
    good = frozenset(NAMES[:healthy_count])
    assignments = [
        Assignment(router=f"r{number:02}", at=at, preferred=at, candidates=good)
        for number, at in enumerate(places)
        if at in good
    ]
    moves = rebalance(assignments)
    at = {assignment.router: assignment.at for assignment in assignments} | {move.router: move.after for move in moves}
    counts = [list(at.values()).count(name) for name in sorted(good)]
    assert not assignments or max(counts) - min(counts) <= 1
    before = sorted((sum(assignment.at == name for assignment in assignments) for name in good), reverse=True)
    share, more = divmod(len(assignments), len(good))
    assert len(moves) == sum(max(0, count - share - (position < more)) for position, count in enumerate(before))
    assert rebalance([replace(assignment, at=at[assignment.router]) for assignment in assignments]) == ()


def test_rebalance_uses_preferred_gateways_and_skips_pending_failbacks():
    away = [
        replace(R1, name=name, order=("g2", "g1"), active="g2", preferred=preferred, failback=Failback.MANUAL)
        for name, preferred in (("a", "g2"), ("b", "g1"))
    ]
    two = Gateways(healthy_since_s={"g1": 0.0, "g2": 0.0})
    assert rebalancing(away, two) == (Move("b", "g2", "g1"),)
    waiting = [replace(router, failback=Failback.DELAYED) for router in away]
    assert rebalancing(waiting, two) == ()
    assert rebalancing(waiting, Gateways(healthy_since_s={"g2": 0.0})) == ()


@pytest.mark.parametrize(
    ("router", "changes", "waits"),
    [
        (R1, {"drained": frozenset({"g1"})}, True),
        (R1, {"avoided": frozenset({"g1"})}, True),
        (replace(R1, preferred="g2"), {}, True),
        (replace(R1, requested="g2"), {}, True),
        (merge_group([replace(R1, name="r0", requested="g2"), R1]), {}, True),
        (R1, {"avoided": frozenset({"g1"}), "with_failed_checks": frozenset({"g1"})}, False),
        (replace(R1, active="g2"), {}, False),
    ],
    ids=["drain", "no-ovn-controller", "failback", "move", "shared-order", "dead-uplink", "failover"],
)
def test_router_that_forwards_stays_while_a_sender_cannot_follow(router, changes, waits):
    gateways = replace(ALL_HEALTHY, **changes)
    assert decide(router, LONG_AGO, gateways, 100.0).order[0] == "g2"
    stalled = replace(gateways, stalled={"r1": frozenset({"n1"})})
    assert decide(router, LONG_AGO, stalled, 100.0).order[0] == ("g1" if waits else "g2")
