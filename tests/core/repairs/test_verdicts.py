"""What the status says about a silent daemon, and which repairs are made in maintenance mode."""

from itertools import accumulate

import pytest

from ovenbird.plan.repairs import policy
from ovenbird.plan.repairs.activity import Activity, Liveness, Sample, observe
from ovenbird.plan.repairs.policy import Case, Verdict, decide


def test_member_that_cannot_write_its_log_is_stopped_even_in_maintenance_mode():
    paused = Case(now_s=0, lasted_s=60, is_paused=True)
    assert decide(policy.CANNOT_WRITE, paused) is Verdict.ACT
    assert decide(policy.LEAVING_LEADER, paused) is Verdict.PAUSED


def test_daemon_that_keeps_exiting_is_started_ever_later_but_at_least_every_ten_seconds():
    assert [policy.start_delay_s(failures) for failures in (0, 1, 2, 7, 100)] == [0, 0.2, 0.4, 10, 10]


@pytest.mark.parametrize(
    ("sample", "activity"),
    [
        ({"has_responded": True, "states": "D"}, Activity.RESPONDS),
        ({"has_responded": False, "states": "SD"}, Activity.WAITS_FOR_DISK),
        ({"has_responded": False, "states": "T"}, Activity.STOPPED),
        ({"has_responded": False, "states": "t"}, Activity.STOPPED),
        ({"has_responded": False, "states": "SR"}, Activity.COMPUTES),
        ({"has_responded": False, "ticks": 1}, Activity.COMPUTES),
        ({"has_responded": None}, Activity.UNREACHABLE),
        ({"has_responded": False}, Activity.SLEEPS),
    ],
)
def test_status_says_what_a_silent_daemon_does(sample, activity):
    assert observe(Liveness(activity=Activity.SLEEPS, at_s=0), Sample(at_s=1, **sample)).activity is activity


@pytest.mark.parametrize(
    ("states", "idle_s", "is_hung"),
    [
        ("S S S S S", 1.0, False),
        ("S S S S S S", 1.25, True),
        ("T T", 0.25, False),
        ("T T T", 0.5, True),
        ("S S S R S S", 0.25, False),
        ("S S S SR S S", 0.75, False),
        ("S S S T", 0.5, True),
    ],
)
def test_only_time_without_any_work_counts_towards_a_hang(states, idle_s, is_hung):
    samples = [
        Sample(at_s=number / 4, has_responded=False, states=threads, ticks=7)
        for number, threads in enumerate(states.split())
    ]
    *_, liveness = accumulate(samples, observe, initial=Liveness())
    assert (liveness.idle_s, liveness.is_hung) == (idle_s, is_hung)
