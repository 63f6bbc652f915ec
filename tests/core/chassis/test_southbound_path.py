"""The SB source of a gateway's ovn-controller: it never leaves working members or uses an impossible copy."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from ovenbird.plan.chassis.southbound_path import (
    BACK_S,
    LOST_S,
    Offer,
    Path,
    SouthboundState,
    Step,
    choose_lenders,
    next_step,
    works_alone,
)


def seen(path: Path = Path.MEMBERS, **known: object) -> SouthboundState:
    return SouthboundState(**{"path": path, "members": False, "for_s": 60.0, **known})  # type: ignore[arg-type]


def test_working_members_are_kept() -> None:
    assert next_step(seen(members=True, relay_filled=True)) is Step.STAY


def test_unused_copy_is_kept_until_the_relay_has_current_data() -> None:
    assert next_step(seen(members=True, has_old_copy=True)) is Step.STAY
    assert next_step(seen(members=True, relay_filled=True, has_old_copy=True)) is Step.DISCARD_COPY


def test_short_loss_of_the_members_causes_no_switch() -> None:
    assert next_step(seen(for_s=LOST_S / 2, relay_filled=True)) is Step.STAY


def test_longer_loss_causes_a_fresh_copy() -> None:
    assert next_step(seen(for_s=LOST_S, relay_filled=True, has_old_copy=True)) is Step.TAKE_COPY


def test_old_copy_is_served_after_a_restart_without_members() -> None:
    assert next_step(seen(has_old_copy=True)) is Step.SERVE_OLD_COPY
    assert next_step(seen()) is Step.STAY, "there is nothing to serve"


def test_copy_is_left_only_after_the_members_are_stable() -> None:
    assert next_step(seen(Path.COPY, members=True, for_s=BACK_S / 2)) is Step.STAY
    assert next_step(seen(Path.COPY, members=True, for_s=BACK_S)) is Step.LEAVE_COPY
    assert next_step(seen(Path.COPY, relay_filled=True)) is Step.STAY, "what was written to the copy is kept"


def test_failover_without_central_hosts_needs_a_filled_relay_or_a_served_copy() -> None:
    assert works_alone(seen(members=True, relay_filled=True), copy_served=False) == (True, "")
    ready, why = works_alone(seen(members=True), copy_served=False)
    assert not ready
    assert "relay" in why
    assert works_alone(seen(Path.COPY), copy_served=True) == (True, "")
    assert not works_alone(seen(Path.COPY, relay_filled=True), copy_served=False)[0]


@given(
    st.builds(
        SouthboundState,
        path=st.sampled_from(Path),
        members=st.booleans(),
        for_s=st.floats(0, 100),
        relay_filled=st.booleans(),
        has_old_copy=st.booleans(),
    )
)
def test_every_step_is_possible_in_the_state_that_causes_it(there: SouthboundState) -> None:
    step = next_step(there)
    if step in (Step.TAKE_COPY, Step.SERVE_OLD_COPY):
        assert there.path is Path.MEMBERS
        assert not there.members
        assert there.relay_filled if step is Step.TAKE_COPY else there.has_old_copy
    if step is Step.LEAVE_COPY:
        assert there.path is Path.COPY
        assert there.members


def test_gateway_without_a_peer_uses_a_copy_at_once_even_if_the_members_work() -> None:
    assert next_step(seen(members=True, relay_filled=True, needs_copy=True)) is Step.TAKE_COPY
    assert next_step(seen(Path.COPY, members=True, needs_copy=True)) is Step.STAY


def test_compute_host_borrows_only_the_newest_copy_of_its_own_sb_while_no_gateway_reaches_it():
    def copy(nb_cfg, cid="a"):
        return Offer(has_members=False, cid=cid, nb_cfg=nb_cfg)

    offers = {"g1": copy(6), "g2": copy(7), "g3": copy(9, "other"), "g4": Offer(has_members=False)}
    assert choose_lenders(offers, "a", 7) == (["g2"], "")
    assert choose_lenders(offers, "a", 8)[0] == choose_lenders(offers | {"g5": Offer()}, "a", 0)[0] == []
