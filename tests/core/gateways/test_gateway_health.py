"""Gateway health evaluation: an example of every rule, and invariants for arbitrary reports."""

from __future__ import annotations

from hypothesis import given, settings
from hypothesis import strategies as st

from ovenbird.model.facts import Finding, State
from ovenbird.plan.gateways.health import (
    OVN_CONTROLLER,
    UPLINK,
    HealthPolicy,
    HealthStatus,
    Measurements,
    Requirements,
    corroborated,
    evaluate,
    failed_checks,
    is_waiting,
    unhealthy_gateways,
)
from ovenbird.plan.gateways.probing import FAST_PROBES_AFTER_FAILURE, NORMAL_INTERVAL_S, SLOW_INTERVAL_S, ProbeState

OK, BAD, UNKNOWN = Finding(State.OK), Finding(State.BAD, "evidence"), Finding(State.UNKNOWN)
HOP = "next hop of public"
ROUTE = "route via 172.16.0.50 in public"
NEED = Requirements(physnets=frozenset({"ext"}), next_hops=frozenset({HOP}))
POLICY = HealthPolicy()


def sight(name, *, fresh=True, physnet="ext", uplink=OK, hop=OK, controller=OK):
    return Measurements(
        name=name, is_fresh=fresh, physnets={physnet: {UPLINK: uplink, HOP: hop, OVN_CONTROLLER: controller}}
    )


class Story:
    """A series of evaluations, each starting from the previous result."""

    def __init__(self):
        self.verdicts = {}

    def at(self, now_s, *sights, need=NEED):
        self.verdicts = evaluate(sights, (need,), self.verdicts, now_s, POLICY)
        return set(unhealthy_gateways(self.verdicts).get(need, ()))


def test_dead_uplink_counts_immediately_with_its_evidence():
    story = Story()
    assert story.at(0, sight("g1"), sight("g2")) == set()
    assert story.at(1, sight("g1", uplink=BAD), sight("g2")) == {"g1"}
    assert story.verdicts["g1", NEED].why == "uplink: evidence"


def test_gateway_recovers_after_an_uninterrupted_hold_down():
    story = Story()
    story.at(0, sight("g1", uplink=BAD), sight("g2"))
    assert story.at(1, sight("g1"), sight("g2")) == {"g1"}
    assert story.at(10.9, sight("g1"), sight("g2")) == {"g1"}
    assert story.at(11, sight("g1"), sight("g2")) == set()


def test_relapse_restarts_the_hold_down():
    story = Story()
    story.at(0, sight("g1", uplink=BAD), sight("g2"))
    story.at(1, sight("g1"), sight("g2"))
    story.at(9, sight("g1", uplink=BAD), sight("g2"))
    story.at(10, sight("g1"), sight("g2"))
    assert story.at(15, sight("g1"), sight("g2")) == {"g1"}
    assert story.at(20, sight("g1"), sight("g2")) == set()


def test_each_relapse_doubles_the_hold_down_up_to_a_limit():
    story, now_s, waits = Story(), 0.0, []
    for _ in range(12):
        story.at(now_s, sight("g1", uplink=BAD), sight("g2"))
        waits.append(POLICY.hold_down.duration_s(story.verdicts["g1", NEED].failures_s, now_s))
        now_s += 1
        story.at(now_s, sight("g1"), sight("g2"))
        now_s += waits[-1]
        assert story.at(now_s, sight("g1"), sight("g2")) == set()
        now_s += 1
    assert waits[:4] == [10, 20, 40, 80]
    assert max(waits) <= POLICY.hold_down.longest_s


def test_flapping_uplink_causes_only_a_few_moves():
    story, moves, before = Story(), 0, set()
    for tick in range(600):
        now = story.at(float(tick), sight("g1", uplink=BAD if tick % 15 < 2 else OK), sight("g2"))
        moves += now != before
        before = now
    assert moves <= 3


def test_unknown_state_neither_fails_nor_restores_a_gateway():
    story = Story()
    assert story.at(0, sight("g1", uplink=UNKNOWN, hop=UNKNOWN, controller=UNKNOWN), sight("g2")) == set()
    story.at(1, sight("g1", uplink=BAD), sight("g2"))
    assert story.at(100, sight("g1", uplink=UNKNOWN), sight("g2")) == {"g1"}
    assert story.at(200, sight("g1", fresh=False), sight("g2")) == {"g1"}


def test_stale_report_is_ignored():
    assert Story().at(0, sight("g1", fresh=False, uplink=BAD), sight("g2")) == set()
    assert Story().at(0, sight("g1", uplink=BAD), sight("g2", fresh=False)) == set(), "no gateway is known to be better"


def test_next_hop_that_no_gateway_reaches_moves_nothing():
    story = Story()
    for now_s in range(10):
        assert story.at(float(now_s), sight("g1", hop=BAD), sight("g2", hop=BAD), sight("g3", hop=BAD)) == set()


def test_failure_on_most_gateways_waits_for_the_others_to_report():
    story = Story()
    sights = (sight("g1", hop=BAD), sight("g2", hop=BAD), sight("g3"))
    assert story.at(0, *sights) == set()
    assert story.at(1, *sights) == set()
    assert story.at(1.5, *sights) == {"g1", "g2"}, "g3 still reaches it"


def test_hung_controller_is_first_left_to_local_repair():
    story = Story()
    assert story.at(0, sight("g1", controller=BAD), sight("g2")) == set()
    assert story.at(1.9, sight("g1", controller=BAD), sight("g2")) == set()
    assert story.at(2, sight("g1", controller=BAD), sight("g2")) == {"g1"}


def test_recovered_gateway_skips_the_hold_down_when_the_last_healthy_one_fails():
    story = Story()
    story.at(0, sight("g1", uplink=BAD), sight("g2"))
    for now_s in (1, 2, 9):
        assert story.at(now_s, sight("g1", uplink=BAD), sight("g2", hop=BAD)) == {"g1"}, "no gateway is better than g2"
    assert story.at(10, sight("g1"), sight("g2", hop=BAD)) == {"g2"}


def test_next_hop_failure_on_one_gateway_counts_after_a_short_delay():
    story = Story()
    assert story.at(0, sight("g1", hop=BAD), sight("g2")) == set()
    assert is_waiting(story.verdicts, 0, POLICY)
    assert story.at(0.1, sight("g1", hop=BAD), sight("g2")) == set()
    assert story.at(0.2, sight("g1", hop=BAD), sight("g2")) == {"g1"}
    assert not is_waiting(story.verdicts, 0.5, POLICY)


# Requirements, and the comparison of gateways.


def lacks(*bad):
    """Return a gateway's measurements, in which only these checks fail."""
    names = (UPLINK, HOP, "next hop of public by IPv6", "next hop of partner", ROUTE, OVN_CONTROLLER)
    return {"ext": {what: BAD if what in bad else OK for what in names}}


def pair(one, other):
    return (
        Measurements(name="g1", is_fresh=True, physnets=lacks(*one)),
        Measurements(name="g2", is_fresh=True, physnets=lacks(*other)),
    )


def after_a_while(one, other, need=NEED):
    story = Story()
    story.at(0, *pair((), ()), need=need)
    for now_s in (1, 2, 3):
        story.at(now_s, *pair((), other), need=need)  # the standby fails first
    return [story.at(now_s, *pair(one, other), need=need) for now_s in (10, 12, 14)][-1]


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
    story = Story()
    story.at(0, *pair((), ()))
    assert story.at(1, *pair((UPLINK,), ())) == {"g1"}
    assert story.at(2, *pair((HOP,), (HOP,))) == {"g1"}
    assert story.at(13, *pair((HOP,), (HOP,))) == set()
    story.at(100, *pair((HOP,), ()))
    assert story.at(101, *pair((HOP,), (HOP,))) == {"g1"}, "g1 failed first"
    assert story.at(130, *pair((HOP,), (HOP,))) == set()


def test_gateway_with_a_failure_returns_immediately_when_all_others_are_worse():
    story = Story()
    story.at(0, *pair((), ()))
    story.at(1, *pair((HOP,), ()))
    assert story.at(2, *pair((HOP,), ())) == {"g1"}
    assert story.at(3, *pair((HOP,), (UPLINK, HOP))) == {"g2"}
    assert story.at(4, *pair((HOP,), ())) == {"g1"}, "a hold-down does not apply to the only healthy gateway"


def test_failed_checks_are_sorted_by_severity_and_limited_to_the_requirements():
    (sight_, _) = pair((HOP, UPLINK, "next hop of partner"), ())
    assert failed_checks(sight_, NEED) == ("uplink: evidence", f"{HOP}: evidence")


def test_deleted_network_does_not_extend_a_hold_down():
    story = Story()
    story.at(0, sight("g1", hop=BAD), sight("g2"))
    without = {UPLINK: OK, OVN_CONTROLLER: OK}
    for now_s in (1, 11):
        seen = story.at(now_s, Measurements(name="g1", is_fresh=True, physnets={"ext": without}), sight("g2"))
    assert seen == set()


def after(probing: ProbeState, outcomes: str) -> ProbeState:
    """Apply `outcomes`, which has one character per probe: + for a reply and - for a miss."""
    for outcome in outcomes:
        probing = probing.after_reply() if outcome == "+" else probing.after_timeout()
    return probing


def test_five_consecutive_misses_fail_and_three_replies_recover():
    assert after(ProbeState(), "-----").state is State.UNKNOWN, "a target that never replied stays unknown"
    assert after(ProbeState(), "+----").state is State.OK
    assert after(ProbeState(), "+----+----").state is State.OK, "not consecutive"
    bad = after(ProbeState(), "+-----")
    assert bad.state is State.BAD
    assert after(bad, "++").state is State.BAD
    assert after(bad, "++-++").state is State.BAD, "not consecutive"
    assert after(bad, "+++").state is State.OK


def test_suspect_target_is_probed_quickly_and_a_dead_one_slowly():
    assert after(ProbeState(), "+").pause_s == after(ProbeState(), "+--+").pause_s == NORMAL_INTERVAL_S
    assert after(ProbeState(), "---").pause_s == SLOW_INTERVAL_S, "it has never replied"
    silence_s, probing = 0.0, ProbeState().after_reply()
    while probing.state is State.OK:
        silence_s, probing = silence_s + probing.pause_s, probing.after_timeout()
    assert 0.3 <= silence_s <= 0.4, "long enough to ignore a short stall, but short enough to limit an outage"
    again_s, answers = 0.0, probing
    while answers.state is State.BAD:
        again_s, answers = again_s + answers.pause_s, answers.after_reply()
    assert again_s < POLICY.next_hop_s, "a target that returns immediately recovers before any router moves"
    assert after(probing, "-" * FAST_PROBES_AFTER_FAILURE).pause_s == SLOW_INTERVAL_S
    assert after(probing, "-" * 100 + "++").pause_s == SLOW_INTERVAL_S, (
        "a target that was down for long recovers slowly"
    )


findings = st.sampled_from([OK, BAD, UNKNOWN])
NAMES = ("g1", "g2", "g3")
looks = st.lists(
    st.tuples(st.sampled_from([0.0, 0.4, 2.0, 12.0]), *[st.tuples(st.booleans(), findings, findings)] * 3), max_size=12
)


def seen(look):
    return [sight(name, fresh=fresh, uplink=up, hop=hop) for name, (fresh, up, hop) in zip(NAMES, look, strict=True)]


@settings(deadline=None)
@given(looks)
def test_at_least_one_gateway_stays_healthy(story):
    statuses, now_s = {}, 0.0
    for wait_s, *look in story:
        now_s += wait_s
        statuses = evaluate(seen(look), (NEED,), statuses, now_s)
        out = unhealthy_gateways(statuses).get(NEED, frozenset())
        assert len(out) < len(NAMES)


@settings(deadline=None)
@given(looks, st.lists(st.tuples(st.floats(0, 1000), st.booleans()), min_size=1, max_size=5))
def test_unknown_state_changes_nothing_after_any_history(story, silence):
    statuses, now_s = {}, 0.0
    for wait_s, *look in story:
        now_s += wait_s
        statuses = evaluate(seen(look), (NEED,), statuses, now_s)
    before = unhealthy_gateways(statuses)
    for wait_s, fresh in silence:
        now_s += wait_s
        nothing = [
            sight(name, fresh=fresh, uplink=UNKNOWN, hop=UNKNOWN, controller=UNKNOWN) if fresh
            else sight(name, fresh=False, uplink=BAD)
            for name in NAMES
        ]  # fmt: skip
        statuses = evaluate(nothing, (NEED,), statuses, now_s)
        assert unhealthy_gateways(statuses) == before


@settings(deadline=None)
@given(looks)
def test_only_a_gateway_with_a_failed_check_becomes_unhealthy(story):
    statuses, now_s = {}, 0.0
    for wait_s, *look in story:
        now_s += wait_s
        before, statuses = statuses, evaluate(seen(look), (NEED,), statuses, now_s)
        for name, (fresh, up, hop) in zip(NAMES, look, strict=True):
            was, now = (known.get((name, NEED), HealthStatus()) for known in (before, statuses))
            if was.is_healthy and not now.is_healthy:
                assert fresh
                assert BAD in (up, hop)


def test_next_hop_that_never_replied_fails_only_if_it_replies_to_another_gateway():
    def states(mine, theirs, *, is_fresh=True):
        seen = [
            Measurements(name="g1", is_fresh=True, physnets={"ext": {"next hop of public": mine}}),
            Measurements(name="g2", is_fresh=is_fresh, physnets={"ext": {"next hop of public": theirs}}),
        ]
        return corroborated(seen)[0].physnets["ext"]["next hop of public"].state

    silent = Finding(State.UNKNOWN, "never answered", unanswered_probes=5)
    assert states(silent, Finding(State.OK)) is State.BAD
    assert states(silent, silent) is State.UNKNOWN
    assert states(silent, Finding(State.OK), is_fresh=False) is State.UNKNOWN
    assert states(Finding(State.UNKNOWN, "just started"), Finding(State.OK)) is State.UNKNOWN
