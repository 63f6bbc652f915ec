"""The election timer adapts to the servers' load in few steps, and stays short for a small database."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ovenbird.model.cluster import Database
from ovenbird.model.reports.raft_status import Member, RaftStatus
from ovenbird.plan.backups.nb_restore import restored_settings
from ovenbird.plan.election.leadership import Timers
from ovenbird.plan.raft.election_timer import (
    MAX_TIMER_MS,
    NORTHD_PROBE,
    OWN_NORTHD_PROBE,
    Contact,
    Sample,
    client_inactivity_ms,
    is_caught_up,
    is_in_contact,
    is_waiting_for_leader,
    needed_ms,
    next_contact,
    next_election_timer_ms,
    northd_probe_changes,
    read_sample,
    reconnect_ms,
    wanted_timer_ms,
)
from ovenbird.plan.transfer.nb_import import Content

DECLARED_BYTES, NB_BYTES = 1_500_000, 3_600_000
"""The growth of the Ovenbird and NB logs for 10,000 ports."""


def test_small_database_keeps_the_configured_timer():
    samples = [Sample(at_s=1, upstream_bytes=50_000), Sample(at_s=2, busy_ms=0)]
    assert wanted_timer_ms(needed_ms(30_000, samples), 1000, 1000) == 1000


@pytest.mark.parametrize(("coming_bytes", "timer_ms"), [(DECLARED_BYTES, 16_000), (NB_BYTES, 64_000)])
def test_upstream_growth_raises_the_timer(coming_bytes: int, timer_ms: int):
    assert wanted_timer_ms(needed_ms(0, [Sample(at_s=1, upstream_bytes=coming_bytes)]), 1000, 1000) == timer_ms


def test_timer_is_at_least_three_times_the_busy_time():
    needed = needed_ms(0, [Sample(at_s=1, busy_ms=5000), Sample(at_s=2, busy_ms=1100)])
    assert wanted_timer_ms(needed, 1000, 1000) == 16_000


FROZEN = "00001|timeval(log_fsync3)|WARN|Unreasonably long 10264ms poll interval (0ms user, 0ms system)"
SLOW_DISK = "00002|timeval|WARN|Unreasonably long 1200ms poll interval (4ms user, 9ms system)"
WORKING = "00003|timeval|WARN|Unreasonably long 5000ms poll interval (900ms user, 100ms system)"


@pytest.mark.parametrize(
    ("logged", "timer_ms"),
    [
        ({1: FROZEN}, 1000),
        ({1: f"{FROZEN}\n{FROZEN}"}, 1000),
        ({1: FROZEN, 1.5: FROZEN}, 2000),
        ({1: FROZEN, 60: FROZEN}, 32_000),
        ({1: FROZEN, 60: SLOW_DISK}, 4000),
        ({1: SLOW_DISK, 2.5: SLOW_DISK}, 4000),
        ({1: f"{FROZEN}\n{WORKING}"}, 16_000),
    ],
)
def test_work_raises_the_timer_at_once_and_a_stall_only_if_it_recurs(logged, timer_ms):
    samples = [read_sample(at_s, lines) for at_s, lines in logged.items()]
    assert wanted_timer_ms(needed_ms(0, samples), 1000, 1000) == timer_ms


def test_timer_decreases_with_hysteresis():
    assert wanted_timer_ms(7000, 16_000, 1000) == 16_000
    assert wanted_timer_ms(5000, 16_000, 1000) == 8000
    assert wanted_timer_ms(0, 16_000, 1000) == 1000


@pytest.mark.parametrize(("timers_ms", "silence_ms"), [((1000, 1000), 10_000), ((8000, 64_000), 64_000)])
def test_client_inactivity_limit_is_the_longest_timer_with_a_minimum(timers_ms, silence_ms):
    assert client_inactivity_ms(timers_ms) == silence_ms


def own_probe(value: str | None) -> dict[str, str | None]:
    return {NORTHD_PROBE: value, OWN_NORTHD_PROBE: value}


@pytest.mark.parametrize(
    ("options", "inactivity_ms", "changes"),
    [
        ({}, 10_000, {}),
        ({}, 64_000, own_probe("32000")),
        (own_probe("32000"), 64_000, {}),
        (own_probe("32000"), 16_000, own_probe("8000")),
        (own_probe("32000"), 10_000, own_probe(None)),
        ({NORTHD_PROBE: "0"}, 64_000, {}),
        ({NORTHD_PROBE: "60000", OWN_NORTHD_PROBE: "32000"}, 10_000, {OWN_NORTHD_PROBE: None}),
    ],
)
def test_northd_probe_follows_the_timers_unless_an_operator_set_it(options, inactivity_ms, changes):
    assert northd_probe_changes(options, inactivity_ms) == changes


@pytest.mark.parametrize(("options", "names"), [(own_probe("32000"), ()), ({NORTHD_PROBE: "0"}, (NORTHD_PROBE,))])
def test_only_an_operators_northd_probe_is_restored_from_a_backup(options, names):
    backup = Content(schema={}, rows={"NB_Global": {"uuid": {"options": ["map", list(options.items())]}}})
    restored = restored_settings(backup, Content(schema={}, rows={}), replaces=True, has_macs=False)
    assert restored.names == tuple(f"options:{name}" for name in names)


def test_configured_timer_is_the_minimum():
    assert wanted_timer_ms(0, 1000, 3000) == 3000
    assert wanted_timer_ms(0, 8000, 3000) == 3000
    assert wanted_timer_ms(10**9, 1000, 600_000) == 600_000


@given(needed=st.floats(0, 1e9), now_ms=st.integers(100, 600_000), least_ms=st.integers(100, 600_000))
def test_timer_converges(needed: float, now_ms: int, least_ms: int):
    wanted_ms = wanted_timer_ms(needed, now_ms, least_ms)
    assert least_ms <= wanted_ms <= max(MAX_TIMER_MS, least_ms)
    steps = 0
    while (step_ms := next_election_timer_ms(now_ms, wanted_ms)) is not None:
        assert step_ms <= 2 * now_ms
        now_ms, steps = step_ms, steps + 1
    assert steps <= 13
    assert wanted_timer_ms(needed, now_ms, least_ms) == now_ms


def test_controller_timeouts_grow_with_the_number_of_objects():
    small, large = Timers().scaled_for(500), Timers().scaled_for(10_000)
    assert small == Timers()
    assert (large.deadline_s, large.pulse.doubt_s, large.pulse.grace_s) == (15, 6, 3)
    assert (large.heartbeat_s, large.pulse.beat_s) == (Timers().heartbeat_s, Timers().pulse.beat_s)


MEMBERS = (Member(nickname="aaaa", address="tcp:10.0.0.1:6644"),)
FOLLOWING = RaftStatus(status="cluster member", role="follower", leader="aaaa", members=MEMBERS)
STARTED = RaftStatus(status="cluster member", role="follower", leader="unknown", members=MEMBERS)
CANDIDATE = RaftStatus(status="cluster member", role="candidate", leader="unknown", members=MEMBERS)
JOINING = RaftStatus(status="joining cluster", role="follower", leader="aaaa", members=MEMBERS)


def after(*periods: tuple[RaftStatus | None, int]) -> tuple[Contact | None, float]:
    """Return the contact and the time after one status per second. None is a server that does not respond."""
    contact, now_s = None, 0.0
    for status, seconds in periods:
        for _ in range(seconds):
            now_s += 1
            contact = contact if status is None else next_contact(contact, status, now_s)
    return contact, now_s


@pytest.mark.parametrize(
    ("periods", "counts"),
    [
        pytest.param([(JOINING, 10)], False, id="joining"),
        pytest.param([(JOINING, 10), (FOLLOWING, 2)], False, id="just joined"),
        pytest.param([(JOINING, 10), (FOLLOWING, 5)], True, id="joined"),
        pytest.param([(FOLLOWING, 10), (JOINING, 1), (FOLLOWING, 1)], False, id="joined again"),
        pytest.param([(FOLLOWING, 10), (CANDIDATE, 600)], False, id="partitioned"),
        pytest.param([(FOLLOWING, 10), (None, 600), (FOLLOWING, 1)], False, id="just returned"),
        pytest.param([(FOLLOWING, 10), (None, 15)], True, id="blocked by a large change"),
        pytest.param([(FOLLOWING, 10), (CANDIDATE, 3), (FOLLOWING, 1)], True, id="election during a large change"),
    ],
)
def test_growth_counts_only_for_a_member_that_has_caught_up(periods, counts: bool):
    assert is_caught_up(*after(*periods)) is counts


def test_member_is_watched_until_it_has_had_a_leader_for_some_time():
    assert is_in_contact(*after((FOLLOWING, 10)))
    assert not is_in_contact(*after((FOLLOWING, 10), (CANDIDATE, 3)))
    assert not is_in_contact(*after((FOLLOWING, 10), (CANDIDATE, 3), (FOLLOWING, 2)))
    assert is_in_contact(*after((FOLLOWING, 10), (CANDIDATE, 3), (FOLLOWING, 5)))


def test_only_a_follower_without_a_leader_waits_for_one():
    assert [each for each in (FOLLOWING, STARTED, CANDIDATE, JOINING) if is_waiting_for_leader(each)] == [STARTED]


@pytest.mark.parametrize(("hosts", "timers_ms"), [(100, (1000, 1000, 1000)), (500, (4000, 1000, 4000))])
def test_leader_of_a_large_cluster_has_time_to_admit_all_hosts(hosts: int, timers_ms: tuple[int, ...]) -> None:
    databases = (Database.OVENBIRD, Database.NB, Database.SB)
    assert tuple(wanted_timer_ms(reconnect_ms(each, hosts), 1000, 1000) for each in databases) == timers_ms
