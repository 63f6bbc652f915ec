"""What a gateway does to each of its resources in each situation, and which reason it gives.

tests/core/gateways/test_simulation.py has several hosts together.
"""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ovenbird.plan.chassis.southbound_path import Path, SouthboundState, Step
from ovenbird.plan.gateway_host.announcing.schedule import Announcement
from ovenbird.plan.gateway_host.forwarding import pair
from ovenbird.plan.gateway_host.forwarding.decision import (
    Decision,
    Rules,
    Snapshot,
    State,
    Tunnels,
    can_take_over,
    decide,
)
from ovenbird.plan.gateway_host.forwarding.gate import Startup
from ovenbird.plan.gateway_host.forwarding.planned_move import Requests
from ovenbird.plan.gateway_host.forwarding.returning import Heard, Ranks, grants_of, ranks_of
from ovenbird.plan.gateway_host.forwarding.yielding import RECONNECT_S, Duty, Offer, Uplinks

G2 = frozenset({"g2"})
ROUTER = Announcement("ln", "ext", 0, "0a:00:00:00:00:01", "192.0.2.1")
FLOATING_IP = replace(ROUTER, address="192.0.2.101")
OTHER_ROUTER = Announcement("ln", "ext", 0, "0a:00:00:00:00:02", "192.0.2.2")
OWN, OTHERS = frozenset({ROUTER, FLOATING_IP}), frozenset({OTHER_ROUTER})
KNOWN = OWN | OTHERS
SB = SouthboundState(path=Path.MEMBERS, members=True, relay_filled=True)
UP, DOWN, ONLY_COMPUTE = {"g2": True, "n1": True}, {"g2": False, "n1": False}, {"g2": False, "n1": True}
NORMAL = Decision(answering=OWN)


class Gateway:
    """It serves one of two routers. The tests use binary fractions of a second, so that limits are met exactly."""

    def __init__(self, **seen):
        snapshot = replace(Snapshot(gateways=G2, known=KNOWN, served=OWN, southbound=SB, sessions=UP), **seen)
        self.now_s = 1000.0
        self.state, self.decision = decide(State(), snapshot, self.now_s)

    def after(self, seconds, **seen):
        self.now_s += seconds
        self.state, self.decision = decide(self.state, replace(self.state.seen, **seen), self.now_s)
        return self.decision


def test_healthy_gateway_forwards_as_ovn_says():
    assert Gateway().after(60) == NORMAL


def test_gateway_whose_ovn_controller_has_failed_does_not_announce():
    """Its flows are stale, so an announcement could attract the traffic of a router that has moved."""
    assert Gateway().after(1, is_controller_bad=True) == replace(NORMAL, has_current_flows=False, may_announce=False)


def test_stale_flows_are_muted_for_the_whole_mac_address_once_the_senders_have_switched():
    gateway = Gateway(served=KNOWN, is_controller_bad=True, claimed_elsewhere=frozenset({ROUTER}))
    assert gateway.after(0.625).answering == KNOWN
    muted = gateway.after(0.125)
    assert (muted.rules, muted.answering) == (Rules(muted=frozenset({ROUTER})), OTHERS)
    assert muted.reason == "ovn-controller has failed, and other gateways have claimed its routers"
    assert gateway.after(0, is_controller_bad=False) == Decision(answering=KNOWN)


def test_isolated_gateway_mutes_what_it_does_not_serve_until_it_knows_the_active_gateways():
    gateway = Gateway()
    assert gateway.after(1, sessions=DOWN, follows_sb=True) == replace(NORMAL, is_isolated=True)
    isolated = replace(NORMAL, is_isolated=True, rules=Rules(muted=OTHERS), reason="all its BFD sessions are down")
    assert gateway.after(1) == isolated
    recovering = replace(isolated, has_timers=True, reason="it was isolated, and does not know the active gateways yet")
    assert gateway.after(5, sessions=ONLY_COMPUTE, served=KNOWN) == recovering
    assert gateway.after(1, sessions=UP, served=OWN) == recovering
    assert gateway.after(0.5) == NORMAL


def test_address_that_an_isolated_gateway_has_just_claimed_stays_muted_for_half_a_second():
    gateway = Gateway(sessions=DOWN, follows_sb=True)
    assert gateway.after(1, served=KNOWN).answering == OWN
    assert gateway.after(0.375).answering == OWN
    assert gateway.after(0.125).answering == KNOWN


@pytest.mark.parametrize(
    "obstacle", [{"southbound": replace(SB, path=Path.COPY, members=False)}, {"follows_sb": False}]
)
def test_recovery_takes_the_longest_time_while_sb_data_may_be_stale(obstacle):
    gateway = Gateway(sessions=DOWN, follows_sb=True)
    gateway.after(1)
    gateway.after(1, sessions=UP, **obstacle)
    assert gateway.after(2.875).rules.muted == OTHERS
    assert gateway.after(0.125).rules.muted == frozenset()


def test_isolated_gateway_that_cannot_release_its_routers_is_blocked_unless_all_are_isolated():
    gateway = Gateway(sessions=DOWN, follows_sb=False)
    blocked = gateway.after(1)
    assert (blocked.rules, blocked.answering) == (Rules(is_blocked=True, muted=KNOWN), frozenset())
    assert blocked.reason == "it is isolated, and ovn-controller cannot release its routers"
    assert gateway.after(1, isolated_peers_s={"g2": gateway.now_s + 1}) == replace(NORMAL, is_isolated=True)
    assert gateway.after(2.5) == blocked


def isolated_with_the_others():
    """Return a gateway whose ovn-controller has released its router, after the other one has reported the same."""
    ranks = Ranks(above={ROUTER: frozenset(), FLOATING_IP: frozenset(), OTHER_ROUTER: G2})
    gateway = Gateway(sessions=DOWN, served=frozenset(), follows_sb=True, ranks=ranks)
    assert not gateway.decision.awaited, "the other gateway may be taking over"
    assert gateway.after(0.25, isolated_peers_s={"g2": gateway.now_s + 0.25}).awaited == OWN
    return gateway


def test_routes_of_an_isolated_gateway_end_when_another_gateway_recovers_first():
    gateway = isolated_with_the_others()
    assert gateway.after(2.375).awaited == OWN
    assert not gateway.after(0.125).awaited
    assert not gateway.after(0.125, sessions=UP).awaited


@pytest.mark.parametrize(("wait_s", "served"), [(0, OWN), (0.125, frozenset())])
def test_routes_of_a_recovered_gateway_wait_two_seconds_for_its_flows(wait_s, served):
    gateway = isolated_with_the_others()
    waiting = gateway.after(1.875, sessions=UP, isolated_peers_s={})
    assert waiting == Decision(awaited=OWN, has_timers=True)
    assert waiting.needs_ranks, "its ranks must stay known"
    assert gateway.after(wait_s, served=served) == Decision(answering=served)


@pytest.mark.parametrize(
    "ranks",
    [Ranks(above=dict.fromkeys(OWN, G2)), Ranks(above=dict.fromkeys(OWN, frozenset()), granted={"g2": frozenset()})],
    ids=["in-sb", "by-message"],
)
def test_recovered_gateway_withdraws_the_routes_for_which_it_was_demoted(ranks):
    gateway = isolated_with_the_others()
    assert not gateway.after(0.125, sessions=UP, ranks=ranks).awaited


def test_gateway_that_was_isolated_long_before_the_others_advertises_nothing():
    ranks = Ranks(above=dict.fromkeys(OWN, frozenset()))
    gateway = Gateway(sessions=DOWN, served=frozenset(), follows_sb=True, ranks=ranks)
    assert not gateway.after(3, isolated_peers_s={"g2": gateway.now_s + 3}).awaited


def test_demoted_gateway_advertises_nothing_when_the_last_message_of_its_peer_expires():
    ranks = Ranks(above=dict.fromkeys(OWN, frozenset()), granted={"g2": frozenset()})
    gateway = Gateway(sessions=DOWN, served=frozenset(), follows_sb=True, ranks=ranks)
    assert not gateway.after(1, isolated_peers_s={"g2": gateway.now_s + 1}).awaited
    assert not gateway.after(1, ranks=Ranks(above=ranks.above)).awaited


def test_routes_stay_for_as_long_as_all_gateways_are_isolated():
    gateway = isolated_with_the_others()
    for _ in range(10):
        assert gateway.after(1, isolated_peers_s={"g2": gateway.now_s + 1}).awaited == OWN


def test_compute_host_is_never_isolated():
    assert Gateway(sessions=DOWN, southbound=None, follows_sb=False).after(5) == NORMAL


def pair_round(*, has_answered):
    return pair.Round(peer="g2", answered={"ext": has_answered}, has_uplinks=True, detect_ms=300)


@pytest.mark.parametrize(("shares_routers", "step"), [(True, Step.TAKE_COPY), (False, Step.STAY)])
def test_survivor_of_two_gateways_is_not_isolated_and_serves_all_routers(shares_routers, step):
    gateway = Gateway(sessions={"g2": True}, shares_routers=shares_routers, follows_sb=False)
    assert gateway.after(0.1, peer_round=pair_round(has_answered=True)) == replace(NORMAL, probes_peer=True)
    for _ in range(4):
        gateway.after(0.1, sessions={"g2": False}, peer_round=pair_round(has_answered=False))
    assert gateway.after(0.5).failed_peer == "", "silence is counted in probes, because this process may have stalled"
    gateway.after(0.1, peer_round=pair_round(has_answered=False))
    assert gateway.after(5, served=KNOWN) == Decision(
        reason="the only other gateway has failed", failed_peer="g2", southbound=step, answering=KNOWN, probes_peer=True
    )
    assert gateway.after(1, sessions={"g2": True}, peer_round=None) == Decision(answering=KNOWN)


def test_copy_of_sb_is_taken_two_seconds_after_the_members_were_lost():
    gateway = Gateway()
    assert gateway.after(60, southbound=replace(SB, members=False)).southbound is Step.STAY
    assert gateway.after(1.875).southbound is Step.STAY
    assert gateway.after(0.125).southbound is Step.TAKE_COPY


EXT = frozenset({"ext"})
DUTY, OFFER = Duty(port="r", physnet="ext", standbys=G2), Offer(physnets=EXT, request=5)
DEAD = Uplinks(dead=EXT, request=5, duties=frozenset({DUTY}), offers={"g2": OFFER}, heard=frozenset({"g2", "n1"}))


@pytest.mark.parametrize(
    "obstacle",
    [
        {},
        {"is_needed": True},
        {"request": 6},
        {"offers": {}},
        {"offers": {"g2": replace(OFFER, unreached=frozenset({"n1"}))}},
        {"duties": {DUTY, replace(DUTY, physnet="other")}},
        {"duties": {DUTY, replace(DUTY, standbys=frozenset())}},
    ],
)
def test_gateway_yields_only_if_that_costs_nothing(obstacle):
    gateway = Gateway()
    gateway.after(RECONNECT_S, uplinks=replace(DEAD, **obstacle))
    assert gateway.after(0.5).tunnels is Tunnels.OPEN
    assert gateway.after(0.6).tunnels is (Tunnels.OPEN if obstacle else Tunnels.RECEIVE_ONLY)
    assert gateway.after(1, uplinks=replace(DEAD, duties=frozenset(), first_for=frozenset())).tunnels is Tunnels.OPEN


def yielded_gateway(**seen):
    gateway = Gateway(uplinks=DEAD, **seen)
    assert gateway.after(60).tunnels is Tunnels.RECEIVE_ONLY
    return gateway, replace(DEAD, dead=frozenset(), duties=frozenset())


@pytest.mark.parametrize("first_for", [frozenset(), frozenset({"r"})])
def test_yielding_ends_only_when_the_other_hosts_have_had_time_to_reconnect_to_sb(first_for):
    gateway, repaired = yielded_gateway(southbound=replace(SB, members=False))
    gateway.after(1, southbound=SB, uplinks=replace(repaired, first_for=first_for))
    assert gateway.after(34.5).tunnels is Tunnels.RECEIVE_ONLY
    assert gateway.after(0.5).tunnels is Tunnels.OPEN


def test_yielding_ends_at_once_if_sb_was_never_lost_or_the_successor_fails():
    gateway, repaired = yielded_gateway()
    assert gateway.after(1, uplinks=replace(repaired, first_for=frozenset())).tunnels is Tunnels.OPEN
    gateway, repaired = yielded_gateway(southbound=replace(SB, members=False))
    assert gateway.after(1, southbound=SB, uplinks=Uplinks(first_for=frozenset())).tunnels is Tunnels.OPEN


def test_old_gateway_of_a_planned_move_pauses_hands_over_and_withdraws_its_routes():
    gateway = Gateway(served=KNOWN)
    asked = Decision(answering=KNOWN, pause="planned move 7", reason="planned move 7", has_timers=True)
    assert gateway.after(1, requests=Requests(own=7)) == asked
    assert not gateway.after(0, paused_for="planned move 7").is_handing_over, "the pause has failed"
    assert not gateway.after(0, paused_for="planned move 6", is_paused=True).is_handing_over
    paused = replace(asked, is_handing_over=True, has_answered_move=True, has_current_flows=False, may_announce=False)
    assert gateway.after(0.25, paused_for="planned move 7") == replace(paused, rules=Rules(steered=KNOWN))
    silenced = replace(paused, rules=Rules(steered=KNOWN, suppressed=OWN))
    assert gateway.after(0.25, requests=Requests(own=7, silence=frozenset({ROUTER.mac}))) == silenced
    assert gateway.after(0.125) == replace(silenced, withdrawn=OWN)
    assert gateway.after(0.25, requests=Requests(), is_paused=False) == Decision(
        answering=KNOWN, rules=Rules(suppressed=OWN), withdrawn=OWN, has_timers=True
    )
    assert gateway.after(0.25, served=OTHERS) == Decision(answering=OTHERS)


@pytest.mark.parametrize("has_workloads", [False, True])
def test_old_gateway_with_workloads_does_not_wait_for_slow_databases_once_it_is_silent(has_workloads):
    gateway = Gateway(served=KNOWN, requests=Requests(own=7))
    silenced = Requests(own=7, silence=frozenset({ROUTER.mac}), has_workloads=has_workloads)
    assert gateway.after(1, requests=silenced).pause
    assert gateway.after(0.25, requests=replace(silenced, renewals=1)).pause
    decision = gateway.after(0.25)
    assert (bool(decision.pause), decision.rules.suppressed) == (not has_workloads, OWN)
    assert gateway.after(0.25, requests=replace(silenced, own=8)).pause == "planned move 8"


def test_next_step_of_a_planned_move_keeps_the_routers_of_the_last_one_suppressed():
    gateway = Gateway(served=KNOWN, requests=Requests(own=7, silence=frozenset({ROUTER.mac})))
    assert gateway.after(0.5, requests=Requests(own=8, silence=frozenset({OTHER_ROUTER.mac}))).rules.suppressed == KNOWN


def test_old_gateway_does_not_announce_a_claimed_router_during_a_long_recompute():
    requests = Requests(own=7, silence=frozenset({ROUTER.mac, OTHER_ROUTER.mac}))
    gateway = Gateway(served=KNOWN, requests=requests, claimed_elsewhere=OWN)
    assert gateway.after(4, requests=Requests()).rules.suppressed == OWN, "the other router has stayed"
    assert gateway.after(5.875).rules.suppressed == OWN
    assert gateway.after(0.125).rules.suppressed == frozenset(), "the claim may be that of a gateway that has died"


def test_second_isolation_needs_a_whole_recovery_again():
    gateway = Gateway(sessions=DOWN, follows_sb=True)
    gateway.after(1)
    gateway.after(1, sessions=UP)
    gateway.after(0.25, sessions=DOWN)
    gateway.after(10, sessions=UP)
    assert gateway.after(0.375).rules.muted == OTHERS


def test_planned_move_ends_without_the_controller():
    gateway = Gateway(requests=Requests(own=7))
    gateway.after(0.5, requests=Requests(own=7, silence=frozenset({ROUTER.mac})))
    assert gateway.after(2.375).rules.suppressed == OWN
    assert gateway.after(0.125).rules.suppressed == frozenset()
    assert gateway.after(0.375).pause == "planned move 7"
    assert gateway.after(0.125) == NORMAL
    assert gateway.after(0, requests=Requests(own=7, silence=frozenset({ROUTER.mac, "other"}))) == NORMAL, "too late"


def test_new_gateway_of_a_planned_move_steers_only_the_arriving_addresses_and_waits_briefly():
    gateway = Gateway(requests=Requests(senders=7))
    assert gateway.after(3.375, served=KNOWN, requests=Requests(senders=7, silence=frozenset({"other"}))) == Decision(
        reason="the senders of a planned move still use the old gateway",
        answering=KNOWN,
        rules=Rules(steered=OTHERS),
        may_announce=False,
        has_timers=True,
    )
    assert gateway.after(0.125) == Decision(answering=KNOWN)


def test_pause_lasts_while_the_controller_renews_it_and_does_not_start_again():
    gateway = Gateway(requests=Requests(own=7))
    for renewals in range(1, 6):
        assert gateway.after(3, requests=Requests(own=7, renewals=renewals)).pause == "planned move 7"
    assert gateway.after(3.5).pause == ""
    assert gateway.after(0, requests=Requests(own=7, renewals=9)).pause == ""


@pytest.mark.parametrize(
    ("host", "lost", "resumes"),
    [({}, "g2", True), ({}, "n1", False), ({"gateways": frozenset(), "southbound": None}, "g2", True)],
)
def test_paused_host_resumes_at_once_when_a_gateway_fails(host, lost, resumes):
    paused = Gateway(requests=Requests(own=7), **host)
    assert (paused.after(0.125, sessions={**UP, lost: False}).pause == "") == resumes


@pytest.mark.parametrize(
    ("ranks", "sessions", "waits_s"),
    [
        pytest.param(Ranks(granted={"g3": None}), {"g2": True}, 6, id="it is alive, and slow"),
        pytest.param(Ranks(), {"g2": True}, 2.5, id="it may be dead"),
        pytest.param(Ranks(above={ROUTER: frozenset()}), {"g2": True}, 0, id="another has released a router"),
        pytest.param(Ranks(above={ROUTER: frozenset()}), {"g2": False}, 2.5, id="no other has"),
    ],
)
def test_booting_gateway_waits_for_a_session_with_a_third_gateway(ranks, sessions, waits_s):
    others = frozenset({"g2", "g3"})
    startup = Startup(process="1", has_links=True, has_flows=True, gateways=others)
    gateway = Gateway(gateways=others, startup=startup, sessions={"g3": False, **sessions}, ranks=ranks)
    began_s = gateway.now_s
    while gateway.decision.tunnels is not Tunnels.OPEN:
        gateway.after(0.125)
    assert gateway.now_s - began_s == waits_s


@pytest.mark.parametrize(
    ("filters", "has_sb", "muted"),
    [
        pytest.param({"g2": "same"}, False, OTHERS, id="the other gateway agrees"),
        pytest.param({"g2": "lowered"}, False, KNOWN, id="its priority was lowered"),
        pytest.param({"g2": "lowered"}, True, KNOWN, id="its connection to SB has not noticed the outage"),
        pytest.param({}, False, KNOWN, id="no message yet"),
        pytest.param({"g2": "older version"}, False, KNOWN, id="an older version"),
        pytest.param({}, True, OTHERS, id="it has SB"),
    ],
)
def test_returning_gateway_holds_back_only_the_routers_that_are_not_its_own(filters, has_sb, muted):
    orders = {"own": ("g1", "g2"), "other": ("g2", "g1")}
    texts = {
        "same": grants_of("g2", "g1", orders).mask,
        "lowered": grants_of("g2", "g1", dict.fromkeys(orders, ("g2", "g1"))).mask,
        "older version": "",
    }
    ports = {**dict.fromkeys(OWN, "own"), OTHER_ROUTER: "other"}
    gateway = Gateway(sessions=DOWN, served=frozenset(), follows_sb=has_sb)
    gateway.after(5, ranks=ranks_of("g1", orders, ports, {peer: Heard(texts[kind]) for peer, kind in filters.items()}))
    assert gateway.after(0.125, sessions=ONLY_COMPUTE, served=KNOWN).rules.muted == muted


def test_gateway_that_failed_long_ago_does_not_disturb_a_planned_move():
    gateway = Gateway()
    gateway.after(1, sessions=ONLY_COMPUTE)
    assert gateway.after(2, requests=Requests(senders=7)).may_announce
    assert not gateway.after(0.125).may_announce


def test_restarted_switch_opens_its_tunnels_to_the_gateways_first():
    def gate(decision):
        assert not decision.is_isolated
        return decision.tunnels, decision.reason, decision.pause

    startup, awaiting_bfd = Startup(process="1", gateways=G2), "BFD with the other gateways is not up yet"
    gateway = Gateway(startup=startup, sessions=DOWN, served=frozenset(), follows_sb=False)
    assert gate(gateway.after(60)) == (Tunnels.CLOSED, "the links are not set up yet", "")
    without_flows = Tunnels.CLOSED, "ovn-controller has not installed its flows yet", ""
    assert gate(gateway.after(1, startup=replace(startup, has_links=True))) == without_flows
    assert gate(gateway.after(9.875)) == without_flows
    assert gate(gateway.after(0.125)) == (Tunnels.CLOSED, awaiting_bfd, awaiting_bfd)
    assert gateway.after(0, paused_for=awaiting_bfd, is_paused=True).tunnels is Tunnels.GATEWAYS_ONLY
    assert gateway.after(2.375).tunnels is Tunnels.GATEWAYS_ONLY
    assert gate(gateway.after(0.125)) == (Tunnels.OPEN, "", ""), "the other gateway may be dead"
    restarted = replace(startup, process="2", has_links=True)
    assert gate(gateway.after(1, startup=restarted)) == without_flows
    assert gate(gateway.after(1, startup=replace(restarted, has_flows=True), sessions=UP)) == (Tunnels.OPEN, "", "")


def test_wait_for_the_first_sessions_is_bounded_and_never_pauses_a_gateway_that_serves():
    gateway = Gateway(sessions={}, served=frozenset())
    assert gateway.after(1, sessions=DOWN).reason == "BFD with the other gateways is not up yet"
    assert gateway.after(2.375, sessions={**DOWN, "n2": False}).pause
    assert not gateway.after(0.125).pause
    assert not Gateway(sessions={}).after(1, sessions=DOWN).pause
    assert not Gateway(sessions={}, served=frozenset()).after(1, sessions={"g2": False}).pause, "a pair has no order"


@pytest.mark.parametrize(
    ("seen", "is_able"),
    [
        ({}, True),
        ({"southbound": replace(SB, members=False, path=Path.COPY)}, True),
        ({"southbound": replace(SB, members=False)}, False),
        ({"southbound": None}, False),
        ({"sessions": ONLY_COMPUTE}, True),
        ({"sessions": {"g2": True, "n1": False}}, False),
        ({"sessions": {"g2": True, "g3": True}, "gateways": frozenset({"g2", "g3"})}, True),
        ({"sessions": None}, False),
        ({"startup": Startup()}, False),
        ({"is_controller_bad": True}, False),
    ],
)
def test_gateway_offers_to_take_over_only_if_ovn_would_activate_routers_on_it(seen, is_able):
    gateway = Gateway(**seen)
    assert can_take_over(gateway.state.seen, gateway.decision) is is_able


EVENTS = (
    *({"startup": one} for one in (None, Startup(), Startup(has_links=True, has_flows=True, gateways=G2))),
    *({"requests": Requests(own=number)} for number in range(3)),
    *({"sessions": one} for one in ({}, DOWN, UP)),
    None,
)


@given(st.lists(st.tuples(st.sampled_from([0, 0.3, 2]), st.sampled_from(EVENTS))))
def test_pause_covers_the_gate_and_ends_in_any_order_of_events(events):
    gateway = Gateway(served=frozenset())
    for seconds, seen in events:
        now = gateway.after(
            seconds, **seen or {"paused_for": gateway.decision.pause, "is_paused": bool(gateway.decision.pause)}
        )
        assert now.tunnels is not Tunnels.GATEWAYS_ONLY or (now.pause and gateway.state.seen.is_paused)
        assert not (now.may_announce and (gateway.state.seen.is_paused or now.tunnels is not Tunnels.OPEN))
        assert now.reason or not (now.pause or now.tunnels is not Tunnels.OPEN)
    assert gateway.after(3.6).pause == ""


@pytest.mark.parametrize(("is_spare", "tunnels"), [(True, Tunnels.CLOSED), (False, Tunnels.OPEN)])
def test_only_a_spare_gateway_waits_for_its_flows_indefinitely(is_spare, tunnels):
    assert Gateway(startup=Startup(has_links=True, is_spare=is_spare)).after(11).tunnels is tunnels


def test_first_sessions_pause_ovn_controller_until_it_sees_the_other_gateway():
    gateway = Gateway(served=frozenset(), sessions={})
    assert gateway.after(1, sessions=DOWN).pause
    assert gateway.after(0.5, sessions=ONLY_COMPUTE).pause
    assert not gateway.after(0.4, sessions=UP).pause


def test_new_gateway_waits_for_the_senders_unless_the_old_one_fails():
    gateway = Gateway(served=frozenset(), sessions=UP, requests=Requests(senders=1))
    waiting = gateway.after(0.1, served=OWN)
    assert (waiting.may_announce, waiting.rules.steered) == (False, OWN)
    assert gateway.after(0.1, sessions=ONLY_COMPUTE).may_announce


def test_relay_is_restarted_if_it_waits_to_reconnect_after_an_outage():
    assert Gateway(southbound=replace(SB, relay_backs_off=True)).decision.southbound is Step.RESTART_RELAY
