"""When a gateway with a dead uplink silences its tunnels, and when it returns."""

from dataclasses import replace
from functools import partial

import pytest

from ovenbird.plan.gateway_host.forwarding import yielding
from ovenbird.plan.gateway_host.forwarding.yielding import RECONNECT_S, Bound, Duty, Offer, Uplinks, Yield

EXT, NOTHING = frozenset({"ext"}), frozenset()
DUTY, OFFER = Duty(port="r", physnet="ext", standbys=frozenset({"g2", "g3"})), Offer(physnets=EXT, request=5)
DEAD = Uplinks(dead=EXT, request=5, duties=frozenset({DUTY}), offers={"g2": OFFER}, heard=frozenset({"g2", "n1"}))
YIELDED = Yield(duties=DEAD.duties)
REPAIRED = replace(DEAD, dead=NOTHING, duties=NOTHING, first_for=frozenset({"r"}))
advance = partial(yielding.advance, has_sb_for_s=RECONNECT_S)


def after(state, *steps):
    for now_s, seen in steps:
        state = advance(state, seen, now_s)
    return state


def test_controller_gets_a_second_from_the_latest_consent():
    assert not after(Yield(), (10, DEAD), (10.9, DEAD)).duties
    assert after(Yield(), (10, DEAD), (10.9, DEAD), (11, DEAD)) == YIELDED
    assert not after(Yield(), (10, DEAD), (10.5, replace(DEAD, offers={})), (11, DEAD), (11.9, DEAD)).duties


def test_controller_gets_longer_for_many_ports_unless_sb_is_unreachable():
    without_sb = replace(DEAD, duties=frozenset(replace(DUTY, port=f"r{at}") for at in range(500)))
    with_sb = replace(without_sb, first_for=frozenset({"r0"}))
    assert after(Yield(), (0, without_sb), (1, without_sb)).duties
    assert not after(Yield(), (0, with_sb), (5.9, with_sb)).duties
    assert after(Yield(), (0, with_sb), (6, with_sb)).duties


@pytest.mark.parametrize(
    ("kind", "has_standby", "yields"),
    [
        ("l2gateway", False, False),
        ("l2gateway", True, False),
        ("l3gateway", False, False),
        ("chassisredirect", False, False),
        ("external", False, False),
        ("chassisredirect", True, True),
        ("external", True, True),
    ],
)
def test_port_that_cannot_move_prevents_and_ends_yielding(kind, has_standby, yields):
    bound = {Bound(type="chassisredirect", has_standby=True), Bound(type=kind, has_standby=has_standby)}
    seen = replace(DEAD, bound=frozenset(bound))
    assert after(Yield(), (0, seen), (5, seen)) == (YIELDED if yields else Yield())
    assert advance(YIELDED, seen, 7) == (YIELDED if yields else Yield(recalled_s=7))


@pytest.mark.parametrize(
    "obstacle",
    [
        {"duties": NOTHING},
        {"dead": NOTHING},
        {"is_needed": True},
        {"offers": {"g2": replace(OFFER, request=4)}},
        {"offers": {"g2": replace(OFFER, physnets=frozenset({"other"}))}},
        {"offers": {"g2": replace(OFFER, unreached=frozenset({"n1"}))}},
        {"offers": {"g4": OFFER}},
        {
            "duties": {DUTY, replace(DUTY, physnet="other")},
            "offers": {"g2": replace(OFFER, physnets=frozenset({"ext", "other"}))},
        },
    ],
)
def test_obstacle_prevents_yielding_and_keeps_the_time_of_a_recall(obstacle):
    seen = replace(DEAD, **obstacle)
    assert after(Yield(recalled_s=1), (2, DEAD), (3, seen), (9, seen)) == Yield(recalled_s=1)


@pytest.mark.parametrize(
    ("seen", "is_recalled"),
    [
        (replace(DEAD, offers={}), False),
        (replace(DEAD, offers={"g2": Offer()}), False),
        (replace(DEAD, offers={}, heard=frozenset({"n1"})), True),
        (replace(REPAIRED, offers={"g2": Offer()}), True),
        (replace(REPAIRED, offers={}), True),
        (replace(DEAD, is_needed=True), True),
    ],
)
def test_gateway_returns_once_it_would_serve_better_than_its_standbys(seen, is_recalled):
    assert advance(YIELDED, seen, 7) == (Yield(recalled_s=7) if is_recalled else YIELDED)


def test_gateway_returns_at_once_when_it_has_lost_its_priority():
    assert advance(YIELDED, replace(DEAD, first_for=frozenset({"another"})), 7) == Yield()


def test_gateway_does_not_yield_routers_that_have_moved_while_its_flows_remain():
    moved = replace(DEAD, first_for=frozenset({"another"}))
    assert not after(Yield(), (0, DEAD), (0.9, moved), (1, moved)).duties
    reconnecting = yielding.advance(Yield(possible_since_s=0), moved, 1, has_sb_for_s=5)
    assert reconnecting.duties, "a sender may still have the old priorities"
    state = advance(YIELDED, moved, 7)
    for tick in range(50):
        state = advance(state, moved, 7 + tick / 10)
        assert not state.duties


def test_gateway_that_stands_in_for_a_failed_one_has_not_lost_the_router():
    orders = {"first": ("g1", "g2"), "stands-in": ("g3", "g1", "g2"), "moved": ("g2", "g1"), "left": ("g3",)}
    assert yielding.first_among("g1", DEAD.heard, orders) == {"first", "stands-in"}


def test_gateway_preempts_only_after_its_uplink_and_sb_have_worked_for_15_s():
    assert after(YIELDED, (10, REPAIRED), (24.9, REPAIRED)).duties
    assert after(YIELDED, (10, REPAIRED), (24.9, REPAIRED), (25, REPAIRED)) == Yield()
    for setback in (replace(REPAIRED, dead=EXT), replace(REPAIRED, first_for=None)):
        assert after(YIELDED, (10, REPAIRED), (11, setback), (12, REPAIRED), (26, REPAIRED)).duties
        assert after(YIELDED, (10, setback), (99, setback)) == YIELDED


def test_declared_gateway_router_keeps_the_gateway_only_while_its_uplink_works():
    pinned = Duty(port="gr", physnet="ext", standbys=NOTHING, is_pinned=True)
    seen = replace(DEAD, duties={DUTY, pinned})
    assert after(Yield(), (0, seen), (1, seen), (9, replace(DEAD, duties={pinned}))) == YIELDED
    assert advance(YIELDED, replace(REPAIRED, duties={pinned}), 7) == Yield(recalled_s=7)


def test_blocked_uplink_counts_only_without_sb_and_not_soon_after_a_recall():
    blocked = replace(DEAD, dead=NOTHING, blocked=EXT)
    with_sb = replace(blocked, first_for=frozenset({"r"}))
    assert after(Yield(), (0, blocked), (1, blocked)) == YIELDED
    assert not after(Yield(), (0, with_sb), (9, with_sb)).duties
    assert not after(Yield(recalled_s=0), (1, blocked), (59, blocked)).duties


def test_blocked_standby_takes_over_from_a_dead_uplink_but_not_from_a_blocked_one():
    dead = replace(DEAD, offers={"g2": replace(OFFER, blocked=EXT)})
    blocked = replace(dead, dead=NOTHING, blocked=EXT)
    assert after(Yield(), (0, dead), (1, dead)) == YIELDED
    assert not after(Yield(), (0, blocked), (9, blocked)).duties
