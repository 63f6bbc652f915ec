"""When an isolated or recovering gateway blocks all traffic, or mutes the addresses that it does not serve."""

from collections.abc import Mapping

from hypothesis import given
from hypothesis import strategies as st

from ovenbird.plan.gateway_host.forwarding.isolation import (
    ALONE_S,
    FAILS_S,
    HEARD_S,
    MAX_RECOVERY_S,
    SETTLED_S,
    WORKS_S,
    Isolation,
    are_all_isolated,
    evaluate,
    muted,
    stale_addresses,
)

GATEWAYS = ("g2", "g3")
Sessions = Mapping[str, bool | None]
CUT: Sessions = {"g2": False, "g3": False, "n1": False}
ONE: Sessions = {**CUT, "g2": True}
ALL: Sessions = {**CUT, "g2": True, "g3": True}


def last(*observations: tuple[float, Sessions, bool | None], fresh: bool = True) -> Isolation:
    known = Isolation()
    for now_s, sessions, works in observations:
        known = evaluate(sessions, GATEWAYS, works, known, now_s, fresh=fresh)
    return known


def blocked(*observations: tuple[float, Sessions, bool | None]) -> bool:
    return last(*observations).blocked


def test_isolated_gateway_with_a_hung_controller_is_blocked() -> None:
    assert not blocked((0, CUT, False))
    assert not blocked((0, CUT, False), (FAILS_S / 2, CUT, False))
    assert blocked((0, CUT, False), (FAILS_S, CUT, False))
    assert not blocked((0, CUT, True), (60, CUT, False), (60 + FAILS_S / 2, CUT, False)), "it may be restarting"
    recent = (60, CUT, False), (60 + ALONE_S / 2, CUT, False)
    assert not blocked((0, ONE, False), *recent), "the tunnels may recover"


def test_isolated_gateway_with_a_working_controller_is_not_blocked() -> None:
    assert not blocked((0, CUT, True), (60, CUT, True))
    assert not blocked((0, CUT, None), (60, CUT, None)), "not known to hang"


def test_gateway_with_one_live_tunnel_or_no_tunnels_is_not_isolated() -> None:
    for sessions in (ONE, {**CUT, "g2": None}, {}):
        found = last((0, sessions, False), (60, sessions, False))
        assert not found.blocked
        assert not found.restricted


def test_block_ends_when_a_tunnel_recovers_or_the_controller_has_worked_long_enough() -> None:
    isolated = ((0.0, CUT, False), (FAILS_S, CUT, False))
    assert not blocked(*isolated, (5, ONE, False))
    assert blocked(*isolated, (5, CUT, True))
    assert not blocked(*isolated, (5, CUT, True), (5 + WORKS_S, CUT, True))
    assert blocked(*isolated, (5, CUT, True), (6, CUT, False), (5 + WORKS_S, CUT, True)), (
        "it must work without interruption"
    )


CUT_OFF = ((0.0, CUT, True), (ALONE_S, CUT, True))


def test_restriction_lasts_until_all_gateways_have_been_visible_long_enough() -> None:
    assert not last((0, CUT, True), (ALONE_S / 2, CUT, True)).restricted
    assert not last((0, CUT, True), (ALONE_S / 2, CUT, True), (9, ONE, True)).restricted, (
        "too short for another gateway to take over"
    )
    assert last(*CUT_OFF, (60, CUT, True)).restricted
    assert last(*CUT_OFF, (60, ONE, True)).recovering
    seen = (60.5, ALL, True)
    assert last(*CUT_OFF, (60, ONE, True), seen).restricted, (
        "n1 is not a gateway, but ovn-controller needs time to recompute"
    )
    assert not last(*CUT_OFF, (60, ONE, True), seen, (60.5 + SETTLED_S, ALL, True)).restricted
    assert last(*CUT_OFF, (60, ALL, True), (60.2, ONE, True), (60 + SETTLED_S, ALL, True)).restricted, (
        "without interruption"
    )


def test_restriction_times_out_if_a_gateway_stays_down() -> None:
    assert last(*CUT_OFF, (60, ONE, True), (60 + MAX_RECOVERY_S - 0.1, ONE, True)).restricted
    assert not last(*CUT_OFF, (60, ONE, True), (60 + MAX_RECOVERY_S, ONE, True)).restricted
    again = last(*CUT_OFF, (60, ONE, True), (61, CUT, True), (62, ONE, True), (60 + MAX_RECOVERY_S, ONE, True))
    assert again.restricted, "a new isolation restarts the timeout"


def test_restriction_continues_while_sb_data_may_be_stale() -> None:
    observations = (*CUT_OFF, (60.0, ALL, True), (60 + SETTLED_S, ALL, True))
    assert last(*observations, fresh=False).restricted
    assert last(*CUT_OFF, (60, ALL, False), (60 + SETTLED_S, ALL, False)).restricted
    assert not last(*observations).restricted


def test_addresses_that_were_not_served_stay_muted_during_recovery() -> None:
    known = frozenset({"own", "other"})
    own: frozenset[str] = frozenset({"own"})
    nobody: frozenset[str] = frozenset()
    cut_off = last(*CUT_OFF)
    assert muted(known, nobody, nobody, cut_off) == known
    assert muted(known, own, known, cut_off) == {"other"}, "acquired while isolated, as the last gateway"
    returning = last(*CUT_OFF, (60, ONE, True))
    assert muted(known, known, frozenset({"other"}), returning) == {"other"}
    assert muted(known, known, known, last(*CUT_OFF, (60, ALL, True), (61, ALL, True))) == nobody
    hangs = last(*CUT_OFF, (10, CUT, False), (10 + FAILS_S, CUT, False))
    assert hangs.blocked
    assert muted(known, known, nobody, hangs) == known, "the flows of a hung controller are not trusted"


def test_addresses_claimed_elsewhere_are_stale_only_while_ovn_controller_fails() -> None:
    served, elsewhere = frozenset({"moved", "kept"}), frozenset({"moved", "never here"})
    first = stale_addresses(served, elsewhere, False, {}, 10.0)
    assert first == {"moved": 10.0}, "an address that no other gateway claims must still be served here"
    assert stale_addresses(served, elsewhere, False, first, 11.0) == {"moved": 10.0}
    assert stale_addresses(frozenset(), elsewhere, False, first, 11.0) == {}
    assert stale_addresses(served, elsewhere, True, first, 11.0) == {}, "a working controller releases them itself"


observations = st.lists(
    st.tuples(
        st.dictionaries(st.sampled_from(("g2", "g3", "n1")), st.sampled_from((None, True, False))),
        st.sampled_from((None, True, False)),
    ),
    max_size=8,
)


@given(observations)
def test_host_with_a_live_tunnel_is_never_blocked_and_only_briefly_restricted(
    steps: list[tuple[dict[str, bool | None], bool | None]],
) -> None:
    known, sees = Isolation(), 0
    for at, (sessions, works) in enumerate(steps):
        known = evaluate(sessions, GATEWAYS, works, known, float(at))
        alone = bool(sessions) and not any(up is not False for up in sessions.values())
        assert not known.blocked or alone
        sees = 0 if alone else sees + 1
        assert sees <= MAX_RECOVERY_S or not known.restricted


def test_flapping_gateway_stays_muted_for_what_it_claimed_between_two_failures():
    down, partly = {"g2": False, "n1": False}, {"g2": False, "n1": True}
    own, both = frozenset({"distributed"}), frozenset({"distributed", "router"})
    checks = [(0, down, own), (1, down, own), (2, partly, both), (2.5, down, both), (3, down, both), (4, partly, both)]
    # If it still serves the router long after the last failure, the controller has given it to this gateway.
    checks += [(5, down, both), (7.5, down, both), (8, down, both)]
    state, addresses, found = Isolation(), frozenset(), []
    for now_s, sessions, served in checks:
        state = evaluate(sessions, {"g2"}, True, state, now_s)
        found.append(addresses := muted(both, served, addresses, state))
    assert found == [set(), *[{"router"}] * 7, set()]


def test_isolation_is_shared_only_while_every_other_gateway_says_so() -> None:
    heard_s = {"g2": 0.0, "g3": 1.0}
    assert are_all_isolated(CUT, GATEWAYS, heard_s, 1)
    assert not are_all_isolated(CUT, GATEWAYS, heard_s, HEARD_S), "g2 may have taken over"
    assert not are_all_isolated(CUT, GATEWAYS, {"g2": 1.0}, 1)
    assert not are_all_isolated({"n1": False, "n2": False}, GATEWAYS, heard_s, 1)
    assert not are_all_isolated({"g2": False}, GATEWAYS, heard_s, 1), "one of two hosts may yet take over"
    assert are_all_isolated({"g2": True}, GATEWAYS, heard_s, 1)


def test_shared_isolation_mutes_nothing_until_another_gateway_returns_first() -> None:
    shared = evaluate(CUT, GATEWAYS, False, last((0, CUT, False), (5, CUT, False)), 6, is_shared=True)
    assert (shared.blocked, shared.restricted) == (False, False)
    assert not evaluate(ONE, GATEWAYS, False, shared, 7).restricted
    assert evaluate(CUT, GATEWAYS, False, shared, 7).blocked


def test_recovery_from_an_isolation_does_not_wait_for_a_gateway_that_had_failed_before() -> None:
    def is_still_muted(*, g3_failed_s: float, back_s: float) -> bool:
        isolation = (g3_failed_s, ONE, True), (100, CUT, True), (back_s - 0.1, CUT, True)
        return last(*isolation, (back_s, ONE, True), (back_s + SETTLED_S, ONE, True)).restricted

    assert not is_still_muted(g3_failed_s=90, back_s=102)
    assert is_still_muted(g3_failed_s=99.5, back_s=102), "g3 was cut off by the same fault, and may have the routers"
    assert not is_still_muted(g3_failed_s=90, back_s=115)
