"""What an installation from a wheel brings to the system: all that the Debian package has, in a place of its own."""

from __future__ import annotations

import os
import re
from pathlib import Path

import pytest

from ovenbird.install.programs import HOST
from ovenbird.install.system_setup import (
    PACKAGE_HOME,
    UNITS,
    WHEEL_HOME,
    MissingSetup,
    dependencies,
    files,
    location_problems,
    started_at_boot,
)

PYTHON = "/opt/ovenbird/bin/python3"


def test_units_call_only_programs_that_are_written_with_them():
    written = files(PYTHON)
    assert not [path for path, text in written.items() if str(PACKAGE_HOME) in text]
    called = {found for text in written.values() for found in re.findall(rf"^Exec\w+=({WHEEL_HOME}\S+)", text, re.M)}
    assert called
    assert called <= {str(path) for path in written}
    assert written[WHEEL_HOME / "bin" / "ovenbird"].startswith(f"#!{PYTHON} -I\n")


def test_the_agent_and_the_handover_start_at_boot():
    assert {"ovenbird.service", "ovenbird-handover.service"} <= set(started_at_boot(files(PYTHON)))
    assert all((UNITS / unit).suffix == ".service" for unit in started_at_boot(files(PYTHON)))


def test_debians_units_are_left_alone_as_the_package_does_it():
    drop_in = files(PYTHON)[UNITS / "ovn-central.service.d" / "ovenbird.conf"]
    assert "ConditionPathExists=!/etc/ovenbird/managed\n" in drop_in


def test_apt_is_asked_for_all_that_the_agent_runs():
    assert {program.package for program in HOST} <= set(dependencies())


def test_people_are_told_each_change():
    lack = MissingSetup(("ovn-host",), {path: "" for path in files(PYTHON)}, ("ovenbird.service",))
    told = "\n".join(lack.steps())
    for word in ("ovn-host", "ovn-central", str(UNITS), "ovenbird-handover.service", str(WHEEL_HOME), "take-over"):
        assert word in told
    assert not MissingSetup()
    assert MissingSetup().steps() == []


@pytest.mark.parametrize(("installation", "told"), [("/usr", ""), ("/tmp", "/tmp will not stay")])
def test_what_does_not_fit_is_told(installation: str, told: str):
    found = [problem.message for problem in location_problems(Path(installation))]
    assert len(found) == bool(told)
    assert told in "".join(found)


def test_what_others_can_change_never_runs_as_root(tmp_path: Path):
    os.chown(tmp_path, 12345, -1)
    assert "belongs to user 12345" in next(location_problems(tmp_path)).message
