"""A drill's description shows all limits and invariants that its runs are checked against."""

import json

import pytest
from tests.interfaces.command import ovenbird

from ovenbird_lab.drill.catalogue.all import BY_NAME, DRILLS
from ovenbird_lab.drill.catalogue.script import Drill
from ovenbird_lab.drill.report.drill_description import drill_to_json, drill_to_text


@pytest.mark.parametrize("drill", DRILLS, ids=lambda drill: drill.name)
def test_description_includes_load_faults_and_limits(drill: Drill) -> None:
    data, text = json.loads(json.dumps(drill_to_json(drill))), drill_to_text(drill)
    for fault in drill.faults:
        assert f"{fault.kind} on {fault.target}" in " ".join(data["steps"])
    assert data["expect"]["streams_ms"] == dict(drill.expect.streams)
    assert data["load"]["answered_floor"] == 0.99
    for line in (drill.what, "valid if ", "limits ", *drill.expect.invariants):
        assert line in text


def test_description_includes_hold_and_heal_steps() -> None:
    data = drill_to_json(BY_NAME["nb-leader-stop"])
    assert data["steps"] == ["stop on nb-leader daemon=nb", "wait 10 s", "heal"]
    assert (data["safe_live"], data["detector"]) == (False, "election")


def test_describe_command_shows_the_named_drills() -> None:
    done = ovenbird("drill", "describe", "noop", "gateway-drain")
    assert done.status == 0
    assert done.out.startswith("noop: no fault")
    assert "safe live    yes" in done.out.split("\n\n")[1]
    wrong = ovenbird("drill", "describe", "gateway-crush")
    assert (wrong.status, "gateway-crash" in wrong.err) == (2, True)
