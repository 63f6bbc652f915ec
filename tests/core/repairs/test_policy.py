"""The repair policy: only a hung daemon is killed, within a budget, and not if the others are hung too."""

import re
from dataclasses import replace
from itertools import accumulate

import pytest
from tests.cache import CHECKOUT
from tools import repair_reference

from ovenbird.plan.repairs import policy
from ovenbird.plan.repairs.activity import Activity, Liveness, Sample, observe
from ovenbird.plan.repairs.policy import HUNG, HUNG_AND_BLOCKING, SHARED_S, Case, Verdict, decide

HANGING = Case(now_s=0, lasted_s=HUNG.after_s, liveness=Liveness(activity=Activity.SLEEPS, idle_s=HUNG.after_s))


@pytest.mark.parametrize(
    ("states", "ticks", "interval_s", "has_responded", "is_killed"),
    [
        ("S", 0, 0.7, False, True),
        ("TT", 0, 0.7, None, True),
        ("S", 1, 0.7, False, False),
        ("R", 0, 0.7, False, False),
        ("SR", 0, 0.7, False, False),
        ("D", 0, 0.7, False, False),
        ("SD", 0, 0.7, False, False),
        ("S", 0, 0.7, None, False),
        ("T", 0, 10, False, False),
    ],
    ids=["sleeps", "stopped", "computes", "starved", "worker", "disk", "flusher", "no-socket", "late-observer"],
)
def test_only_a_hung_daemon_is_killed(states, ticks, interval_s, has_responded, is_killed):
    samples = (
        Sample(at_s=n * interval_s, has_responded=has_responded, states=states, ticks=n * ticks) for n in range(99)
    )
    cases = (
        Case(now_s=0, lasted_s=one.idle_s, liveness=one) for one in accumulate(samples, observe, initial=Liveness())
    )
    assert any(decide(HUNG_AND_BLOCKING, case) is Verdict.ACT for case in cases) is is_killed


def test_kills_back_off_end_and_resume_after_the_window():
    attempts_s = []
    for now_s in range(1801):
        if decide(HUNG, replace(HANGING, now_s=now_s, attempts_s=attempts_s)) is Verdict.ACT:
            attempts_s.append(now_s)
    assert attempts_s == [0, 1, 11, 41, 161, 1800]
    assert decide(HUNG, replace(HANGING, now_s=1000, attempts_s=attempts_s[:5])) is Verdict.GIVEN_UP


def test_relay_is_restarted_after_any_number_of_outages():
    assert decide(policy.RELAY_BACKS_OFF, Case(now_s=1500, attempts_s=range(0, 1400, 200))) is Verdict.ACT


@pytest.mark.parametrize(
    ("changes", "verdict"),
    [
        ({"peers": (True, True, False)}, Verdict.SHARED),
        ({"peers": (True, False)}, Verdict.ACT),
        ({"peers": (True, True), "lasted_s": SHARED_S}, Verdict.ACT),
        ({"is_paused": True}, Verdict.PAUSED),
        ({"lasted_s": 29}, Verdict.NOT_DUE),
    ],
)
def test_kill_is_withheld(changes, verdict):
    assert decide(HUNG, replace(HANGING, **changes)) is verdict


def test_hang_whose_repair_would_stop_traffic_is_only_reported():
    rule = policy.HUNG_USERSPACE_DATABASE
    assert decide(rule, replace(HANGING, lasted_s=29)) is Verdict.NOT_DUE
    assert decide(rule, replace(HANGING, lasted_s=3600)) is Verdict.HARMFUL


def test_reference_lists_every_rule():
    assert set(policy.RULES) == {each for each in vars(policy).values() if isinstance(each, policy.Rule)}
    page = repair_reference.PAGE.read_text()
    assert repair_reference.with_current_table(page) == page, "run `python -m tools.repair_reference`"


def test_nothing_kills_a_daemon_or_recomputes_behind_the_policy():
    direct = re.compile(r"daemon\.kill\b|appctl\w*\(.*RECOMPUTE|inc-engine/recompute")
    found = [file.name for file in CHECKOUT.glob("src/ovenbird/**/*.py") if direct.search(file.read_text())]
    assert found == ["repairs.py"]
