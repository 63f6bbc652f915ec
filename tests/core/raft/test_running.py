"""The decisions about a running member, on a virtual clock."""

from dataclasses import replace

import pytest

from ovenbird.model.reports.raft_status import LeaderOpinion
from ovenbird.plan.raft.running import (
    Action,
    Consistency,
    Disk,
    File,
    History,
    Joining,
    LeaderInDoubt,
    Leaving,
    Membership,
    Memory,
    RecoveryRequested,
    decide_member,
)

REMOVED = Membership(is_out=True, is_unlisted=True)
DAMAGED = File(is_damaged=True, has_other_leader=True)
REPLACEABLE = Consistency(is_inconsistent=True, has_consistent_majority=True)
DISPENSABLE = History(must_not_vote=True, is_stopped=True, others_have_quorum=True)


def timeline(*observations) -> list[tuple[int, Action]]:
    """Return the actions with their times, for one observation each second, until the file is replaced."""
    memory, taken = Memory(), []
    for now_s, seen in enumerate(observations):
        actions, memory = decide_member(seen, memory, now_s)
        taken += [(now_s, action) for action in actions]
        if any(action.is_final for action in actions):
            break
    return taken


@pytest.mark.parametrize(
    ("seen", "relief", "at_s"),
    [
        (REMOVED, Membership(is_out=True), 2),
        (DAMAGED, File(is_damaged=True), 15),
        (REPLACEABLE, Consistency(is_inconsistent=True), 19),
        (REPLACEABLE, Consistency(is_inconsistent=True, has_consistent_majority=True, is_paused=True), 19),
        (DISPENSABLE, History(must_not_vote=True, is_stopped=True), 2),
        (DISPENSABLE, History(must_not_vote=True, is_stopped=True, others_have_quorum=True, is_paused=True), 2),
    ],
)
def test_file_is_given_up_only_on_uninterrupted_evidence(seen, relief, at_s):
    assert timeline(*[seen] * 60) == [(at_s, Action.REJOIN)]
    assert timeline(*([seen] * at_s + [relief]) * 10) == []


def test_observations_of_other_aspects_do_not_interrupt_the_evidence():
    assert timeline(*[REMOVED, File(), Disk(trouble="", is_running=True)] * 3) == [(6, Action.REJOIN)]


@pytest.mark.parametrize(
    ("seen", "action"),
    [
        (Membership(is_cluster_replaced=True), Action.REJOIN),
        (Leaving(has_left=True), Action.REJOIN),
        (Leaving(is_only_member=True, is_only_central=True, is_leader=True), Action.RECREATE),
        (Leaving(is_only_member=True, is_leader=True), None),
        (RecoveryRequested(), Action.RECOVER),
        (History(must_not_vote=True), Action.HOLD),
        (History(must_not_vote=True, is_stopped=True, can_rewind=True), Action.REWIND),
        (Disk(trouble="a write failed", is_running=True), Action.STOP_WRITING),
        (Disk(trouble="the disk is nearly full", is_running=False), None),
        (File(is_missing=True), None),
    ],
)
def test_first_observation(seen, action):
    assert timeline(seen) == ([(0, action)] if action else [])


def test_missing_file_is_written_again_after_a_second_look():
    assert timeline(*[File(is_missing=True)] * 2) == [(1, Action.REWRITE_FILE)]


def test_leaving_leader_forces_an_election_after_two_transfers():
    actions = [action for _, action in timeline(*[Leaving(is_leader=True), Leaving()] * 3)]
    assert actions == [Action.TRANSFER_LEADERSHIP] * 2 + [Action.FORCE_ELECTION]


def test_inconsistent_leader_transfers_every_ten_seconds():
    assert [at_s for at_s, _ in timeline(*[Consistency(is_inconsistent=True, is_leader=True)] * 25)] == [0, 10, 20]


def test_join_is_stuck_only_while_the_member_is_idle_and_the_leader_responds():
    stuck, memory, seen_s = Joining(is_waiting=True, has_leader=True, since_last_s=1), Memory(), []
    for seen in (stuck, Joining(is_waiting=True, since_last_s=1), stuck, Joining(is_waiting=False), stuck):
        _, memory = decide_member(seen, memory, 0)
        seen_s.append(memory.join_stuck_s)
    assert seen_s == [1, 1, 2, 0, 1]


OWN = LeaderOpinion(cid="c", address="ssl:b", term=4, log_end=20, leader="ssl:leader", is_refused=True)
OTHER = replace(OWN, address="ssl:a", is_refused=False, is_silent=True)
DEAD_LEADER = LeaderInDoubt(
    own=OWN, others=(OTHER,), members=3, connected=frozenset({"ssl:a", "ssl:b"}), version="3.5.0"
)


def stands(seen: LeaderInDoubt, **changes) -> bool:
    return timeline(replace(seen, **changes)) == [(0, Action.STAND_FOR_ELECTION)]


@pytest.mark.parametrize(("log_end", "winner"), [(19, "ssl:b"), (20, "ssl:b"), (21, "ssl:a")])
def test_only_the_follower_with_the_longest_log_stands_for_a_dead_leader(log_end, winner):
    pair = OWN, replace(OTHER, log_end=log_end)
    standing = [own.address for own, other in (pair, pair[::-1]) if stands(DEAD_LEADER, own=own, others=(other,))]
    assert standing == [winner]


@pytest.mark.parametrize(
    "doubt",
    [
        {"own": replace(OWN, is_refused=False)},
        {"others": ()},
        {"others": (replace(OTHER, is_silent=False),)},
        {"others": (replace(OTHER, term=3),)},
        {"others": (replace(OTHER, cid="another"),)},
        {"others": (replace(OTHER, leader="ssl:another"),)},
        {"others": (OTHER, replace(OTHER, address="ssl:c", term=5))},
        {"others": (replace(OTHER, is_outdated=True),)},
        {"own": replace(OWN, is_inconsistent=True)},
        {"connected": frozenset()},
        {"members": 4},
        {"others": (), "members": 1},
        {"version": "3.50.0"},
        {"is_paused": True},
    ],
)
def test_member_waits_for_its_timer_in_any_doubt(doubt):
    assert not stands(DEAD_LEADER, **doubt)


def test_leader_that_has_restarted_stands_if_the_others_still_follow_it():
    own, following = replace(OWN, address="ssl:leader", leader="", is_refused=False), replace(OTHER, is_silent=False)
    assert stands(DEAD_LEADER, own=own, others=(following,))
    assert not stands(DEAD_LEADER, own=replace(own, log_end=19), others=(following,))
    assert not stands(DEAD_LEADER, own=replace(own, address="ssl:c"), others=(following,))
