"""Gateway goals: whether they are met, and which runs are still missing."""

from dataclasses import replace

import pytest
from tests.core.drill.goals_support import CRASH, measured, row

from ovenbird_lab.drill.benchmarks import figures
from ovenbird_lab.drill.benchmarks.goals import GOALS, HEADS, Goal, markdown, met, todo
from ovenbird_lab.drill.catalogue.all import BY_NAME


def test_every_goal_names_an_existing_drill_and_measurement():
    side = measured(650)["drills"]["gateway-crash"]["ours"]
    assert {goal.drill for goal in GOALS} <= set(BY_NAME)
    assert all(goal.figure in side for goal in GOALS)


@pytest.mark.parametrize(
    ("worst", "lost", "noise", "word"),
    [
        (150.0, 150.0, 10.0, "yes"),
        (180.0, 180.0, 10.0, "yes"),
        (181.0, 181.0, 10.0, "no"),
        (181.0, 181.0, 190.0, "within the noise"),
        (181.0, 180.0, 10.0, "late only"),
        (181.0, None, 10.0, "no"),
    ],
)
def test_goal_is_judged_by_the_worst_run_and_the_noise(worst, lost, noise, word):
    side = {"path_outage_ms": {"worst": worst}, "noise_ms": {"worst": noise}}
    side |= {} if lost is None else {"lost_ms": {"worst": lost}}
    assert met(side, "path_outage_ms", 180.0) == word
    assert met({}, "path_outage_ms", 180.0) == "not measured"


def test_failover_goal_follows_the_detection_time():
    goal = Goal(event="", drill="", detections=1.2)
    assert (goal.limit(150.0), goal.limit(600.0), goal.limit(None)) == pytest.approx((180.0, 720.0, 180.0))


def test_page_judges_each_goal_by_the_worst_run():
    def cells(results, event=CRASH):
        return dict(zip(HEADS, row(markdown(results), event), strict=True))

    assert (cells(measured(150, 160))["Goal"], cells(measured(150, 160))["Met"]) == ("720", "yes")
    results = measured(150, 760, 160)
    assert cells(results)["Met"] == "no"
    assert cells(results, "the active gateway is drained")["Met"] == "not measured"
    results["drills"]["gateway-crash"]["ours"]["detect_limits_ms"] = [150.0, 300.0]
    assert cells(results)["Goal"] == "180", "slower timers do not relax the goal"


def test_goal_of_a_compared_drill_is_judged_by_the_runs_that_the_page_shows():
    results = {**measured(150), "comparison": measured(150, 760)["drills"]}
    assert dict(zip(HEADS, row(markdown(results), CRASH), strict=True))["Met"] == "no"


def test_missing_runs_are_listed_and_invalid_runs_do_not_count():
    drills = [BY_NAME["gateway-crash"], BY_NAME["gateway-drain"]]
    nothing = todo({"drills": {}}, drills, repeat=2, stock=1)
    assert [(one.drill.name, one.baseline, one.runs) for one in nothing] == [
        ("gateway-crash", False, 2),
        ("gateway-crash", True, 1),
        ("gateway-drain", False, 2),
    ], "a planned move has no baseline"
    some = todo(
        figures.merge(measured(600), measured(1300, baseline=True, verified=False)), drills[:1], repeat=2, stock=1
    )
    assert [(one.baseline, one.runs) for one in some] == [(False, 1), (True, 1)]
    assert todo(measured(600, 700), drills[:1], repeat=2, stock=0) == []
    assert replace(nothing[0], runs=4).expected_s == 2 * nothing[0].expected_s > 0
