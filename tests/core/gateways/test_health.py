"""Gateway health evaluation: an example of every rule, and invariants for arbitrary reports."""

import math

from hypothesis import given, settings
from hypothesis import strategies as st
from tests.core.gateways.health_support import BAD, HOLD_DOWN, HOP, NEED, OK, ROUTE, UNKNOWN, Timeline, measured

from ovenbird.model.reports.facts import CheckResult, State
from ovenbird.plan.gateways.health.checks import Measurements, corroborated, failed_checks
from ovenbird.plan.gateways.requirements import OVN_CONTROLLER, UPLINK, Requirements


def test_dead_uplink_counts_immediately_with_its_evidence():
    timeline = Timeline()
    assert timeline.at(0, measured("g1"), measured("g2")) == set()
    assert timeline.at(1, measured("g1", uplink=BAD), measured("g2")) == {"g1"}
    assert timeline.record.reasons["g1"].why == "uplink: evidence"


def test_gateway_recovers_after_an_uninterrupted_hold_down():
    timeline = Timeline()
    timeline.at(0, measured("g1", uplink=BAD), measured("g2"))
    assert timeline.at(1, measured("g1"), measured("g2")) == {"g1"}
    assert timeline.at(10.9, measured("g1"), measured("g2")) == {"g1"}
    assert timeline.at(11, measured("g1"), measured("g2")) == set()


def test_relapse_restarts_the_hold_down():
    timeline = Timeline()
    timeline.at(0, measured("g1", uplink=BAD), measured("g2"))
    timeline.at(1, measured("g1"), measured("g2"))
    timeline.at(9, measured("g1", uplink=BAD), measured("g2"))
    timeline.at(10, measured("g1"), measured("g2"))
    assert timeline.at(15, measured("g1"), measured("g2")) == {"g1"}
    assert timeline.at(20, measured("g1"), measured("g2")) == set()


def test_each_relapse_doubles_the_hold_down_up_to_a_limit():
    timeline, now_s, waits = Timeline(), 0.0, []
    for _ in range(12):
        timeline.at(now_s, measured("g1", uplink=BAD), measured("g2"))
        waits.append(HOLD_DOWN.duration_s(timeline.record.standings["g1"].failures_s, now_s))
        now_s += 1
        timeline.at(now_s, measured("g1"), measured("g2"))
        now_s += waits[-1]
        assert timeline.at(now_s, measured("g1"), measured("g2")) == set()
        now_s += 1
    assert waits[:4] == [10, 20, 40, 80]
    assert max(waits) <= HOLD_DOWN.longest_s


def test_flapping_uplink_causes_only_a_few_moves():
    timeline, moves, before = Timeline(), 0, set()
    for tick in range(600):
        now = timeline.at(float(tick), measured("g1", uplink=BAD if tick % 15 < 2 else OK), measured("g2"))
        moves += now != before
        before = now
    assert moves <= 3


def test_unknown_state_neither_fails_nor_restores_a_gateway():
    timeline = Timeline()
    assert timeline.at(0, measured("g1", uplink=UNKNOWN, hop=UNKNOWN, controller=UNKNOWN), measured("g2")) == set()
    timeline.at(1, measured("g1", uplink=BAD), measured("g2"))
    assert timeline.at(100, measured("g1", uplink=UNKNOWN), measured("g2")) == {"g1"}
    assert timeline.at(200, measured("g1", fresh=False), measured("g2")) == {"g1"}


def test_stale_report_is_ignored():
    assert Timeline().at(0, measured("g1", fresh=False, uplink=BAD), measured("g2")) == set()
    assert Timeline().at(0, measured("g1", uplink=BAD), measured("g2", fresh=False)) == set(), (
        "no gateway is known to be better"
    )


def test_next_hop_that_no_gateway_reaches_moves_nothing():
    timeline = Timeline()
    for now_s in range(10):
        assert (
            timeline.at(float(now_s), measured("g1", hop=BAD), measured("g2", hop=BAD), measured("g3", hop=BAD))
            == set()
        )


def test_next_hop_that_returns_moves_nothing_although_gateways_notice_it_at_different_times():
    timeline = Timeline()
    timeline.at(0, measured("g1", hop=BAD), measured("g2", hop=BAD))
    assert timeline.record.due_s == math.inf
    for now_s in (60, 61.05):
        assert timeline.at(now_s, measured("g1", hop=BAD), measured("g2")) == set()
        assert timeline.record.due_s == 61.5
    assert timeline.at(61.5, measured("g1", hop=BAD), measured("g2")) == {"g1"}, "it did not return for g1"


def test_next_hop_that_answers_for_the_first_time_moves_nothing():
    timeline = Timeline()
    gateways = corroborated([measured("g1", hop=CheckResult(State.UNKNOWN, unanswered_probes=5)), measured("g2")])
    assert timeline.at(0, *gateways) == set()
    assert timeline.at(1.05, *gateways) == set()
    assert timeline.at(1.5, *gateways) == {"g1"}, "its uplink is miswired"


def test_lost_carrier_counts_immediately_while_no_gateway_reaches_the_next_hop():
    timeline = Timeline()
    timeline.at(0, measured("g1", hop=BAD), measured("g2", hop=BAD))
    assert timeline.at(60, measured("g1", uplink=BAD, hop=BAD), measured("g2", hop=BAD)) == {"g1"}


def test_failure_on_most_gateways_waits_for_the_others_to_report():
    timeline = Timeline()
    gateways = (measured("g1", hop=BAD), measured("g2", hop=BAD), measured("g3"))
    assert timeline.at(0, *gateways) == set()
    assert timeline.at(1, *gateways) == set()
    assert timeline.at(1.5, *gateways) == {"g1", "g2"}, "g3 still reaches it"


def test_hung_controller_is_first_left_to_local_repair():
    timeline = Timeline()
    assert timeline.at(0, measured("g1", controller=BAD), measured("g2")) == set()
    assert timeline.at(1.9, measured("g1", controller=BAD), measured("g2")) == set()
    assert timeline.at(2, measured("g1", controller=BAD), measured("g2")) == {"g1"}


def test_recovered_gateway_skips_the_hold_down_when_the_last_healthy_one_fails():
    timeline = Timeline()
    timeline.at(0, measured("g1", uplink=BAD), measured("g2"))
    for now_s in (1, 2, 9):
        assert timeline.at(now_s, measured("g1", uplink=BAD), measured("g2", hop=BAD)) == {"g1"}, (
            "no gateway is better than g2"
        )
    assert timeline.at(10, measured("g1"), measured("g2", hop=BAD)) == {"g2"}


def test_next_hop_failure_on_one_gateway_counts_after_a_short_delay():
    timeline = Timeline()
    assert timeline.at(0, measured("g1", hop=BAD), measured("g2")) == set()
    assert timeline.record.due_s == 0.2
    assert timeline.at(0.1, measured("g1", hop=BAD), measured("g2")) == set()
    assert timeline.at(0.2, measured("g1", hop=BAD), measured("g2")) == {"g1"}
    assert timeline.record.due_s == math.inf


# Requirements, and the comparison of gateways.


def failing(*bad):
    """Return a gateway's measurements, in which only these checks fail."""
    names = (UPLINK, HOP, "next hop of public by IPv6", "next hop of partner", ROUTE, OVN_CONTROLLER)
    return {"ext": {what: BAD if what in bad else OK for what in names}}


def pair(one, other):
    return (
        Measurements(name="g1", is_fresh=True, physnets=failing(*one)),
        Measurements(name="g2", is_fresh=True, physnets=failing(*other)),
    )


def after_a_while(one, other, need=NEED):
    timeline = Timeline()
    timeline.at(0, *pair((), ()), need=need)
    for now_s in (1, 2, 3):
        timeline.at(now_s, *pair((), other), need=need)  # the standby fails first
    return [timeline.at(now_s, *pair(one, other), need=need) for now_s in (10, 12, 14)][-1]


def test_dead_next_hop_of_another_network_neither_causes_nor_prevents_a_move():
    assert after_a_while(("next hop of partner",), ()) == set()
    assert after_a_while((UPLINK, "next hop of partner"), ("next hop of partner",)) == {"g1"}


def test_missing_carrier_is_worse_than_an_unreachable_next_hop():
    assert after_a_while((UPLINK, HOP), (HOP,)) == {"g1"}
    assert after_a_while((UPLINK,), (HOP,)) == {"g1"}
    assert after_a_while((HOP,), (UPLINK,)) == {"g2"}
    both = NEED | Requirements(physnets=frozenset({"ext"}), next_hops=frozenset({"next hop of public by IPv6"}))
    assert after_a_while((UPLINK,), ("next hop of public by IPv6",), both) == {"g1"}


def test_routers_do_not_move_between_equally_bad_gateways():
    both = NEED | Requirements(physnets=frozenset({"ext"}), next_hops=frozenset({"next hop of public by IPv6"}))
    assert after_a_while((HOP,), ("next hop of public by IPv6",), both) == {"g2"}, "g2 failed first"


def test_static_route_next_hop_affects_only_its_router_and_ranks_below_the_default_route():
    need = NEED | Requirements(physnets=frozenset({"ext"}), routes=frozenset({ROUTE}))
    assert after_a_while((ROUTE,), ()) == set()
    assert after_a_while((ROUTE,), (), need) == {"g1"}
    assert after_a_while((HOP,), (ROUTE,), need) == {"g1"}


def test_routers_do_not_move_to_a_gateway_without_ovn_controller():
    assert after_a_while((HOP,), (OVN_CONTROLLER,)) == {"g2"}


def test_failure_shared_by_all_gateways_does_not_extend_a_hold_down():
    timeline = Timeline()
    timeline.at(0, *pair((), ()))
    assert timeline.at(1, *pair((UPLINK,), ())) == {"g1"}
    assert timeline.at(2, *pair((HOP,), (HOP,))) == {"g1"}
    assert timeline.at(13, *pair((HOP,), (HOP,))) == set()
    timeline.at(90, *pair((), ()))
    timeline.at(99, *pair((HOP,), ()))
    timeline.at(100, *pair((HOP,), ()))
    assert timeline.at(101, *pair((HOP,), (HOP,))) == {"g1"}, "g1 failed first"
    assert timeline.at(130, *pair((HOP,), (HOP,))) == set()


def test_gateway_with_a_failure_returns_immediately_when_all_others_are_worse():
    timeline = Timeline()
    timeline.at(0, *pair((), ()))
    timeline.at(1, *pair((HOP,), ()))
    assert timeline.at(2, *pair((HOP,), ())) == {"g1"}
    assert timeline.at(3, *pair((HOP,), (UPLINK, HOP))) == {"g2"}
    assert timeline.at(4, *pair((HOP,), ())) == {"g1"}, "a hold-down does not apply to the only healthy gateway"


def test_failed_checks_are_sorted_by_severity_and_limited_to_the_requirements():
    (gateway, _) = pair((HOP, UPLINK, "next hop of partner"), ())
    assert failed_checks(gateway, NEED) == ("uplink: evidence", f"{HOP}: evidence")


def test_deleted_network_does_not_extend_a_hold_down():
    timeline = Timeline()
    timeline.at(0, measured("g1", hop=BAD), measured("g2"))
    without = {UPLINK: OK, OVN_CONTROLLER: OK}
    for now_s in (1, 11):
        seen = timeline.at(now_s, Measurements(name="g1", is_fresh=True, physnets={"ext": without}), measured("g2"))
    assert seen == set()


findings = st.sampled_from([OK, BAD, UNKNOWN])
NAMES = ("g1", "g2", "g3")
observations = st.lists(
    st.tuples(st.sampled_from([0.0, 0.4, 2.0, 12.0]), *[st.tuples(st.booleans(), findings, findings)] * 3), max_size=12
)


def seen(observation):
    return [
        measured(name, fresh=fresh, uplink=up, hop=hop)
        for name, (fresh, up, hop) in zip(NAMES, observation, strict=True)
    ]


@settings(deadline=None)
@given(observations)
def test_at_least_one_gateway_stays_healthy(timeline):
    history, now_s = Timeline(), 0.0
    for wait_s, *observation in timeline:
        now_s += wait_s
        assert len(history.at(now_s, *seen(observation))) < len(NAMES)


@settings(deadline=None)
@given(observations, st.lists(st.tuples(st.floats(0, 1000), st.booleans()), min_size=1, max_size=5))
def test_unknown_state_changes_nothing_after_any_history(timeline, later_steps):
    history, now_s = Timeline(), 0.0
    for wait_s, *observation in timeline:
        now_s += wait_s
        history.at(now_s, *seen(observation))
    before = history.record.avoided
    for wait_s, fresh in later_steps:
        now_s += wait_s
        nothing = [
            measured(name, fresh=fresh, uplink=UNKNOWN, hop=UNKNOWN, controller=UNKNOWN) if fresh
            else measured(name, fresh=False, uplink=BAD)
            for name in NAMES
        ]  # fmt: skip
        assert history.at(now_s, *nothing) == before


@settings(deadline=None)
@given(observations)
def test_only_a_gateway_with_a_failed_check_becomes_unhealthy(timeline):
    history, now_s = Timeline(), 0.0
    for wait_s, *observation in timeline:
        now_s += wait_s
        before = history.record.avoided
        newly_avoided = history.at(now_s, *seen(observation)) - before
        for name, (fresh, up, hop) in zip(NAMES, observation, strict=True):
            if name in newly_avoided:
                assert fresh
                assert BAD in (up, hop)


def test_next_hop_that_never_replied_fails_only_if_it_replies_to_another_gateway():
    def states(mine, theirs, *, is_fresh=True):
        seen = [
            Measurements(name="g1", is_fresh=True, physnets={"ext": {"next hop of public": mine}}),
            Measurements(name="g2", is_fresh=is_fresh, physnets={"ext": {"next hop of public": theirs}}),
        ]
        return corroborated(seen)[0].physnets["ext"]["next hop of public"].state

    unanswered = CheckResult(State.UNKNOWN, "never answered", unanswered_probes=5)
    assert states(unanswered, CheckResult(State.OK)) is State.BAD
    assert states(unanswered, unanswered) is State.UNKNOWN
    assert states(unanswered, CheckResult(State.OK), is_fresh=False) is State.UNKNOWN
    assert states(CheckResult(State.UNKNOWN, "just started"), CheckResult(State.OK)) is State.UNKNOWN


def test_rebooted_gateway_recovers_although_a_next_hop_is_dead_for_all():
    timeline, never = Timeline(), CheckResult(State.UNKNOWN, unanswered_probes=5)
    assert [timeline.at(now_s, measured("g1", uplink=BAD, hop=BAD), measured("g2")) for now_s in (0, 1)] == [{"g1"}] * 2
    after_boot = corroborated([measured("g1", hop=never), measured("g2", hop=BAD)])
    assert [timeline.at(now_s, *after_boot) for now_s in (100, 110)] == [{"g1"}, set()]
