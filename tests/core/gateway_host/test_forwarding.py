"""A host's forwarding decision. tests/core/gateways/test_simulation.py has several hosts together."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ovenbird.plan.chassis.southbound_path import Path, SouthboundState, Step
from ovenbird.plan.gateway_host.announcing import Announcement
from ovenbird.plan.gateway_host.forwarding import Snapshot, State, Tunnels, decide
from ovenbird.plan.gateway_host.gate import Startup
from ovenbird.plan.gateway_host.planned_move import Requests
from ovenbird.plan.gateway_host.yielding import RECONNECT_S, Duty, Offer, Uplinks

G2, EXT = frozenset({"g2"}), frozenset({"ext"})
ONE = Announcement("ln", "ext", 0, "0a:00:00:00:00:01", "192.0.2.1")
SERVED = frozenset({ONE})
SB = SouthboundState(path=Path.MEMBERS, members=True, relay_filled=True)
STARTED = Startup(has_links=True, has_flows=True, gateways=G2)


class Host:
    def __init__(self, **seen):
        self.state, self.now_s = State(seen=Snapshot(gateways=G2, known=SERVED, southbound=SB)), 0
        self.after(0, **seen)

    def after(self, seconds, **seen):
        self.now_s += seconds
        self.state, self.decision = decide(self.state, replace(self.state.seen, **seen), self.now_s)
        return self.decision


EVENTS = (
    *({"startup": one} for one in (None, Startup(), STARTED)),
    *({"requests": Requests(own=number)} for number in range(3)),
    *({"sessions": one} for one in ({}, {"g2": False, "n1": False}, {"g2": True, "n1": True})),
    None,
)


@given(st.lists(st.tuples(st.sampled_from([0, 0.3, 2]), st.sampled_from(EVENTS))))
def test_pause_covers_the_gate_and_ends_in_any_order_of_events(events):
    host = Host()
    for seconds, seen in events:
        now = host.after(seconds, **seen or {"paused_for": host.decision.pause, "is_paused": bool(host.decision.pause)})
        assert now.tunnels is not Tunnels.GATEWAYS_ONLY or (now.pause and host.state.seen.is_paused)
        assert not (now.may_announce and (host.state.seen.is_paused or now.tunnels is not Tunnels.OPEN))
        assert now.reason or not (now.pause or now.tunnels is not Tunnels.OPEN)
    assert host.after(3.6).pause == ""


@pytest.mark.parametrize(("is_spare", "tunnels"), [(True, Tunnels.CLOSED), (False, Tunnels.OPEN)])
def test_only_a_spare_gateway_waits_for_its_flows_indefinitely(is_spare, tunnels):
    assert Host(startup=Startup(has_links=True, is_spare=is_spare)).after(11).tunnels is tunnels


def test_first_sessions_pause_ovn_controller_until_it_sees_the_other_gateway():
    host = Host(sessions={})
    assert host.after(1, sessions={"g2": False, "n1": False}).pause
    assert host.after(0.5, sessions={"g2": False, "n1": True}).pause
    assert not host.after(0.4, sessions={"g2": True, "n1": True}).pause


def test_new_gateway_waits_for_the_senders_unless_the_old_one_fails():
    host = Host(sessions={"g2": True, "n1": True}, requests=Requests(senders=1))
    waiting = host.after(0.1, served=SERVED)
    assert (waiting.may_announce, waiting.rules.steered) == (False, SERVED)
    assert host.after(0.1, sessions={"g2": False, "n1": True}).may_announce


def test_relay_is_restarted_if_it_waits_to_reconnect_after_an_outage():
    assert Host(southbound=replace(SB, relay_backs_off=True)).decision.southbound is Step.RESTART_RELAY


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
    host = Host()
    host.after(RECONNECT_S, uplinks=replace(DEAD, **obstacle))
    assert host.after(0.5).tunnels is Tunnels.OPEN
    assert host.after(0.6).tunnels is (Tunnels.OPEN if obstacle else Tunnels.RECEIVE_ONLY)
    assert host.after(1, uplinks=replace(DEAD, duties=frozenset(), first_for=frozenset())).tunnels is Tunnels.OPEN
