"""Schedules of the soak test: what a seed generates, and the file that can be edited."""

from itertools import islice
from pathlib import Path

import pytest

from ovenbird.model.errors import UserError
from ovenbird_lab.cli import drill_soak
from ovenbird_lab.drill.soak.actions import ACTIONS
from ovenbird_lab.drill.soak.disturbances import DISTURBANCES
from ovenbird_lab.drill.soak.schedule import Schedule, Step, claims, parse, render, rounds
from ovenbird_lab.drill.soak.shapes import SHAPES
from ovenbird_lab.drill.soak.steps import COMMANDS, FAULTS

PAGE = Path(__file__).parents[3] / "docs/how-to/soak-test.md"


def generated(shape, seed, count):
    return Schedule(shape=shape, rounds=tuple(islice(rounds(shape, seed), count)))


@pytest.mark.parametrize("shape", SHAPES)
def test_seed_determines_a_schedule_that_survives_its_file(shape):
    schedule = generated(shape, 7, 100)
    assert schedule == generated(shape, 7, 100) != generated(shape, 8, 100)
    assert parse(render(schedule), "schedule.yaml") == schedule


@pytest.mark.parametrize("shape", SHAPES)
def test_rounds_use_every_action_with_at_most_three_at_a_time(shape):
    schedule = generated(shape, 1, 300)
    possible = {name for name, one in ACTIONS.items() if any(shape in each.shapes for each in one.variants.values())}
    assert {step.do for steps in schedule.rounds for step in steps} == possible
    overlaps = set()
    for steps in schedule.rounds:
        overlaps |= {sum(other.at_s <= step.at_s < other.at_s + other.for_s for other in steps) for step in steps}
        claimed = [claim for step in steps for claim in claims(step)]
        assert len(claimed) == len(set(claimed))
    assert overlaps == {1, 2, 3}


def test_every_action_and_shape_is_implemented_and_documented():
    assert sorted([*FAULTS, *COMMANDS, *DISTURBANCES]) == sorted(ACTIONS)
    assert tuple(SHAPES) == drill_soak.SHAPES
    assert [name for name in (*ACTIONS, *SHAPES) if f"`{name}`" not in PAGE.read_text()] == []


def test_variant_that_looks_like_a_number_is_taken_as_written():
    schedule = parse("shape: three\nrounds:\n- - {do: clock-jump, how: +3600, host: h1}\n", "")
    assert schedule.rounds == ((Step(do="clock-jump", how="+3600", host="h1"),),)


def test_all_problems_of_a_file_are_reported_with_their_lines():
    text = """\
shape: seven
rounds:
  - - {do: power-of, host: g1}
    - {do: kill, how: nb, host: g1}
    - {do: drain, host: g1, for_s: -1}
    - {do: pause, host: c1, via: c9}
    - {do: power-off, how: hard, host: c1}
    - {do: power-off, host: c1, fors: 3}
  -
"""
    with pytest.raises(UserError) as error:
        parse(text, "edited.yaml")
    assert [problem.line for problem in error.value.problems] == [3, 4, 5, 6, 7, 8, 9]
    assert "power-off" in error.value.problems[0].hint
