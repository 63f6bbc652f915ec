"""The SB source of a gateway's ovn-controller: it never leaves working members or uses an impossible copy."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ovenbird.model.cluster import Cluster, Database, Host, Role
from ovenbird.plan.chassis.southbound_path import (
    BACK_S,
    CATCH_UP_S,
    LOST_S,
    Path,
    SouthboundState,
    Step,
    is_retired,
    next_step,
    works_alone,
)


def seen(path: Path = Path.MEMBERS, **known: object) -> SouthboundState:
    return SouthboundState(**{"path": path, "members": False, "for_s": 60.0, **known})  # type: ignore[arg-type]


def test_working_members_are_kept() -> None:
    assert next_step(seen(members=True, relay_filled=True)) is Step.STAY


@pytest.mark.parametrize("relay_filled", [False, True])
@pytest.mark.parametrize("needs_copy", [False, True])
def test_old_copy_is_discarded_as_soon_as_a_member_is_reachable(relay_filled: bool, needs_copy: bool) -> None:
    state = seen(members=True, for_s=0.0, has_old_copy=True, relay_filled=relay_filled, needs_copy=needs_copy)
    assert next_step(state) is Step.DISCARD_COPY


def test_old_copy_is_kept_while_only_a_former_member_is_reachable() -> None:
    assert next_step(seen(members=True, is_member_retired=True, has_old_copy=True)) is Step.STAY


def test_no_copy_is_taken_from_a_relay_that_is_behind() -> None:
    assert next_step(seen(relay_filled=True, relay_is_behind=True)) is Step.STAY
    assert next_step(seen(members=True, needs_copy=True, relay_filled=True, relay_is_behind=True)) is Step.STAY


def test_relay_that_is_behind_is_reported_unless_it_may_still_catch_up() -> None:
    behind = seen(members=True, relay_filled=True, relay_is_behind=True)
    assert works_alone(behind, copy_served=False, behind_s=CATCH_UP_S - 1) == (True, "")
    assert not works_alone(behind, copy_served=False, behind_s=CATCH_UP_S)[0]
    assert not works_alone(replace(behind, members=False), copy_served=False)[0]


def test_relay_is_restarted_only_if_it_can_be_filled_again() -> None:
    waiting = seen(members=True, relay_filled=True, relay_backs_off=True)
    assert next_step(waiting) is Step.RESTART_RELAY
    assert next_step(replace(waiting, members=False, for_s=0.0)) is Step.STAY
    assert next_step(replace(waiting, relay_filled=False)) is Step.STAY, "it has just been restarted"


def test_relay_that_is_only_slow_is_not_restarted() -> None:
    assert next_step(seen(members=True, relay_filled=True, relay_is_behind=True)) is Step.STAY


def test_copy_that_is_being_prepared_is_given_up_once_a_member_has_been_reachable() -> None:
    preparing = seen(is_preparing_copy=True, relay_filled=True, has_old_copy=True)
    assert next_step(preparing) is Step.STAY
    assert next_step(replace(preparing, members=True, for_s=0.0)) is Step.LEAVE_COPY
    assert next_step(replace(preparing, for_s=LOST_S / 2)) is Step.LEAVE_COPY
    assert next_step(replace(preparing, members=True, needs_copy=True)) is Step.STAY, "it omits the failed peer"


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


def test_raft_member_is_retired_as_soon_as_the_cluster_is_declared_active_backup():
    """It responds for another second, which must not make a gateway discard the copy that it has just saved."""
    raft = Cluster(name="blue", hosts=(Host(name="h1", address="10.0.0.1", roles=frozenset({Role.CENTRAL})),))
    converted = replace(raft, databases="active-backup", address="10.0.0.100")
    (remote,) = raft.remotes(Database.SB)
    assert not is_retired(raft, remote, is_raft=True)
    assert is_retired(converted, remote, is_raft=True)
    assert not is_retired(converted, remote, is_raft=False)
    assert is_retired(raft, "tcp:10.0.0.2:6642", is_raft=True)
