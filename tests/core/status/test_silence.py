"""An old heartbeat proves that its host is silent only if others arrived meanwhile."""

from ovenbird.plan.status.silence import Reception


def heard(*times_s: float, start: Reception = Reception()) -> Reception:  # noqa: B008
    for now_s in times_s:
        start = start.heard(now_s)
    return start


STEADY = heard(*range(0, 101, 5))


def test_host_is_silent_after_the_timeout_while_others_are_heard():
    assert [STEADY.age_s(age_s, 102) for age_s in (3, 15, 16, 1000)] == [3, 15, 16, 1000]


def test_nobody_becomes_silent_while_no_heartbeat_arrives():
    assert STEADY.age_s(22, 120) is None


def test_hosts_have_a_whole_timeout_to_return_after_an_outage():
    back = heard(120, 125, 130, start=STEADY)
    assert [back.age_s(now_s - 98, now_s) for now_s in (131, 134, 135.5)] == [None, None, 37.5]


def test_hosts_have_a_whole_timeout_to_reconnect_after_an_election():
    elected = heard(107, 112, start=STEADY.heard(102, is_new_session=True))
    assert [elected.age_s(now_s - 98, now_s) for now_s in (114, 117.5)] == [None, 19.5]


def test_host_that_was_silent_before_an_outage_stays_silent():
    assert [STEADY.age_s(60, 120), STEADY.heard(130).age_s(70, 130)] == [60, 70]


def test_observer_that_has_just_started_knows_only_recent_heartbeats():
    assert [heard(0).age_s(age_s, 1) for age_s in (4, 3600)] == [4, None]


def returning(hosts_by_time: dict[int, str], until_s: int) -> Reception:
    """Return the state after an election at 102 s, when these hosts hold their locks again from these times on."""
    state = STEADY.heard(102, is_new_session=True)
    for now_s in range(103, until_s + 1):
        held = frozenset(host for at_s, host in hosts_by_time.items() if at_s <= now_s < at_s + 5)
        state = state.heard(now_s).checked_locks(now_s, held=held, unchecked=frozenset())
    return state


def test_timeout_begins_when_the_last_host_has_returned_from_an_election():
    slowly = {110: "a", 122: "b", 134: "c"}
    assert [returning(slowly, now_s).age_s(now_s - 98, now_s) for now_s in (120, 148, 150)] == [None, None, 52]


def test_neither_a_flapping_nor_a_late_host_hides_a_silent_one():
    assert returning({110: "a", 120: "a"}, 126).age_s(28, 126) == 28
    assert returning({110: "a", 126: "b"}, 130).age_s(20, 130) == 20


def test_host_is_not_silent_before_its_lock_was_checked():
    state = STEADY.checked_locks(101, held=frozenset(), unchecked=frozenset({"a"}))
    assert [state.age_s(20, 102, host) for host in "ab"] == [None, 20]
