"""The decisions about a running member, on a virtual clock."""

import pytest

from ovenbird.plan.raft.running import (
    Action,
    Consistency,
    Disk,
    File,
    History,
    Joining,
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
