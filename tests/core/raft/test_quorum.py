"""Quorum checks: which members are permanently lost, and that no permitted step loses the quorum."""

from dataclasses import replace

from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from ovenbird.model.reports.raft_status import Member, RaftStatus
from ovenbird.plan.raft.quorum import (
    Liveness,
    MemberRemoval,
    MemberRestart,
    Voter,
    count_up,
    has_quorum,
    majority,
    next_removal,
    remedy,
    voters_seen_by_leader,
)

HOSTS = {f"tcp:10.0.0.{n}:6643": f"c{n}" for n in range(1, 6)}
UP, DOWN, UNKNOWN, GONE, LEAVING = Liveness.UP, Liveness.DOWN, Liveness.UNKNOWN, Liveness.GONE, Liveness.LEAVING


def member(sid: str, host: int, ms: int | None = 100, *, is_self: bool = False) -> Member:
    return Member(nickname=sid, sid=sid, address=f"tcp:10.0.0.{host}:6643", last_message_ms=ms, is_self=is_self)


def seen(*members: Member, timer_ms: int = 1000, lost: dict[str, str] | None = None) -> dict[str, Liveness]:
    status = RaftStatus(role="leader", election_timer_ms=timer_ms, members=members)
    return {voter.sid: voter.life for voter in voters_seen_by_leader(status, HOSTS, lost)}


def voters(*states: Liveness) -> tuple[Voter, ...]:
    return tuple(Voter(sid=f"{n:04x}", address=f"a{n}", host=f"c{n}", life=life) for n, life in enumerate(states, 1))


def test_member_is_lost_if_another_serves_its_address_but_not_if_merely_unresponsive() -> None:
    leader = member("aaaa", 1, None, is_self=True)
    assert seen(leader, member("bbbb", 2, 9000), member("cccc", 3), member("dddd", 2)) == {
        "aaaa": UP,
        "bbbb": GONE,
        "cccc": UP,
        "dddd": UP,
    }
    assert seen(leader, member("bbbb", 2, 9_000_000), member("cccc", 3))["bbbb"] is DOWN
    both_silent = seen(leader, member("bbbb", 2, None), member("cccc", 3), member("dddd", 2, 5000))
    assert (both_silent["bbbb"], both_silent["dddd"]) == (DOWN, DOWN), "it is unknown which of them is lost"


def test_member_is_up_within_a_long_election_timer() -> None:
    assert seen(member("aaaa", 1, None, is_self=True), member("bbbb", 2, 3300), timer_ms=10_000)["bbbb"] is UP


def test_member_whose_server_exited_is_down_at_once() -> None:
    ended = replace(member("bbbb", 2, 3300), is_connected=False)
    leader, lost = member("aaaa", 1, None, is_self=True), {"bbbb": "c2 has no file"}
    assert seen(leader, ended, member("cccc", 3), timer_ms=64_000)["bbbb"] is DOWN
    assert seen(leader, ended, member("cccc", 3), timer_ms=64_000, lost=lost)["bbbb"] is GONE


def test_long_election_timer_does_not_keep_a_replaced_member_up() -> None:
    leader = member("aaaa", 1, None, is_self=True)
    found = seen(leader, member("bbbb", 2, 3300), member("cccc", 2, 100), member("dddd", 1, 5000), timer_ms=64_000)
    assert found == {"aaaa": UP, "bbbb": GONE, "cccc": UP, "dddd": GONE}


def test_lost_file_report_applies_only_to_unresponsive_members() -> None:
    lost = {"bbbb": "c2 has no file", "cccc": "c3 has no file"}
    found = seen(member("aaaa", 1, None, is_self=True), member("bbbb", 2, 9000), member("cccc", 3), lost=lost)
    assert (found["bbbb"], found["cccc"]) == (GONE, UP)


def test_lost_member_is_removed_only_with_quorum() -> None:
    step = next_removal(voters(UP, GONE, UP, UP))
    assert step is not None
    assert step.leaving.sid == "0002"
    assert step.quorum_check == "3 of 4 members are up, quorum is 3; after this step 3 of 3, quorum is 2"
    assert next_removal(voters(UP, GONE, UP, DOWN)) is None
    assert next_removal(voters(UP, DOWN, UP, UP)) is None


def test_retired_live_member_is_removed_only_when_all_others_are_up() -> None:
    status = RaftStatus(role="leader", members=(member("aaaa", 1, None, is_self=True), member("bbbb", 2)))
    seen_leaving = voters_seen_by_leader(status, HOSTS, unwanted={"bbbb": "no central host"})
    assert [voter.life for voter in seen_leaving] == [UP, LEAVING]
    step = next_removal(seen_leaving)
    assert step is not None
    assert step.quorum_check == "2 of 2 members are up, quorum is 2; after this step 1 of 1, quorum is 1"
    assert next_removal(voters(UP, UP, UP, LEAVING, DOWN)) is None
    first_the_dead = next_removal(voters(UP, UP, LEAVING, GONE))
    assert first_the_dead is not None
    assert first_the_dead.leaving.life is GONE


def test_two_lost_members_are_removed_one_at_a_time() -> None:
    before = voters(UP, GONE, GONE, UP, UP)
    first = next_removal(before)
    assert first is not None
    second = next_removal(first.rest)
    assert second is not None
    assert {first.leaving.sid, second.leaving.sid} == {"0002", "0003"}
    assert next_removal(second.rest) is None


def test_removal_that_would_lose_quorum_is_unsafe_and_names_the_hosts_to_restore() -> None:
    three = voters(UP, UP, DOWN)
    step = MemberRemoval(three, three[1])
    assert not step.is_safe
    assert step.hosts_to_restore == ("c3",)
    whole = voters(UP, UP, UP)
    assert MemberRemoval(whole, whole[0]).is_safe
    assert not MemberRemoval(whole[:1], whole[0]).is_safe, "the last member is never removed"


def test_restart_that_would_lose_quorum_is_unsafe_and_names_the_hosts_to_restore() -> None:
    whole = voters(UP, UP, UP)
    assert MemberRestart(whole, whole[0]).is_safe
    assert MemberRestart(whole, whole[0]).quorum_check == "3 of 3 members are up, quorum is 2; without c1 2 of 3"
    missing = voters(UP, UP, DOWN)
    two_left = MemberRestart(missing, missing[0])
    assert not two_left.is_safe
    assert remedy(two_left.rest) == "first bring back c3"
    assert not MemberRestart(whole[:1], whole[0]).is_safe


@given(st.lists(st.sampled_from(Liveness), min_size=1, max_size=7))
def test_permitted_restart_never_loses_quorum(states: list[Liveness]) -> None:
    these = voters(*states)
    for voter in these:
        meanwhile = tuple(replace(one, life=DOWN) if one is voter else one for one in these)
        if MemberRestart(these, voter).is_safe:
            assert has_quorum(meanwhile)


@given(st.lists(st.sampled_from(Liveness), min_size=1, max_size=7))
def test_removing_a_dead_member_never_reduces_failure_tolerance(states: list[Liveness]) -> None:
    these = voters(*states)
    for voter in these:
        step = MemberRemoval(these, voter)
        if voter.life not in (UP, LEAVING) and has_quorum(these) and step.rest:
            assert step.is_safe
            assert count_up(step.rest) - majority(len(step.rest)) >= count_up(these) - majority(len(these))


class Membership(RuleBasedStateMachine):
    """Hosts fail, return, lose their disks and rejoin, while the leader and operators take permitted steps."""

    def __init__(self) -> None:
        super().__init__()
        self.seats: tuple[Voter, ...] = ()
        self.made = 0
        self.lost_by_a_step = False

    def _new(self, host: str) -> Voter:
        self.made += 1
        return Voter(sid=f"{self.made:04x}", address=host, host=host, life=UP)

    def _step(self, after: tuple[Voter, ...]) -> None:
        self.lost_by_a_step |= has_quorum(self.seats) and not has_quorum(after)
        self.seats = after

    def _turn(self, host: str, was: Liveness, life: Liveness) -> None:
        self.seats = tuple(
            replace(voter, life=life) if voter.host == host and voter.life is was else voter for voter in self.seats
        )

    @initialize(size=st.sampled_from([1, 3, 5]))
    def begin(self, size: int) -> None:
        self.seats = tuple(self._new(f"c{n}") for n in range(1, size + 1))

    @rule(n=st.integers(1, 5))
    def goes_off(self, n: int) -> None:
        self._turn(f"c{n}", UP, DOWN)

    @rule(n=st.integers(1, 5))
    def comes_back(self, n: int) -> None:
        self._turn(f"c{n}", DOWN, UP)

    @rule(n=st.integers(1, 5))
    def loses_its_disk(self, n: int) -> None:
        for life in (UP, DOWN):
            self._turn(f"c{n}", life, GONE)

    @rule(n=st.integers(1, 5))
    @precondition(lambda self: has_quorum(self.seats))
    def joins(self, n: int) -> None:
        if all(voter.host != f"c{n}" or voter.life is GONE for voter in self.seats):
            self._step((*self.seats, self._new(f"c{n}")))

    @rule(n=st.integers(1, 5))
    def loses_central_role(self, n: int) -> None:
        self._turn(f"c{n}", UP, LEAVING)

    @rule()
    def leader_removes_next_member(self) -> None:
        if step := next_removal(self.seats):
            self._step(step.rest)

    @rule(at=st.integers(0, 9))
    def an_operator_removes(self, at: int) -> None:
        if at < len(self.seats) and (step := MemberRemoval(self.seats, self.seats[at])).is_safe:
            self._step(step.rest)

    @invariant()
    def no_permitted_step_lost_the_quorum(self) -> None:
        assert not self.lost_by_a_step

    @invariant()
    def no_currently_permitted_step_would_lose_the_quorum(self) -> None:
        steps = [MemberRemoval(self.seats, voter) for voter in self.seats]
        after = [step.rest for step in (*steps, next_removal(self.seats)) if step is not None and step.is_safe]
        assert all(2 * sum(voter.life in (UP, LEAVING) for voter in rest) > len(rest) for rest in after)

    @invariant()
    def lost_members_can_be_removed_with_quorum(self) -> None:
        if has_quorum(self.seats) and any(voter.life is GONE for voter in self.seats):
            assert next_removal(self.seats) is not None


TestMembership = Membership.TestCase
TestMembership.settings = settings(max_examples=60, stateful_step_count=25, deadline=None)
