"""An installation from a wheel sets up the same files as the Debian package, under its own prefix."""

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


def test_debian_units_get_the_same_drop_ins_as_with_the_package():
    drop_in = files(PYTHON)[UNITS / "ovn-central.service.d" / "ovenbird.conf"]
    assert "ConditionPathExists=!/etc/ovenbird/managed\n" in drop_in


def test_dependencies_cover_every_program_that_the_agent_runs():
    assert {program.package for program in HOST} <= set(dependencies())


def test_steps_list_every_change():
    lack = MissingSetup(("ovn-host",), {path: "" for path in files(PYTHON)}, ("ovenbird.service",))
    steps = "\n".join(lack.steps())
    for word in ("ovn-host", "ovn-central", str(UNITS), "ovenbird-handover.service", str(WHEEL_HOME), "take-over"):
        assert word in steps
    assert not MissingSetup()
    assert MissingSetup().steps() == []


@pytest.mark.parametrize(("installation", "expected"), [("/usr", ""), ("/tmp", "/tmp is a temporary location")])
def test_unsuitable_location_is_reported(installation: str, expected: str):
    found = [problem.message for problem in location_problems(Path(installation))]
    assert len(found) == bool(expected)
    assert expected in "".join(found)


def test_installation_owned_by_another_user_is_refused(tmp_path: Path):
    os.chown(tmp_path, 12345, -1)
    assert "owned by user 12345" in next(location_problems(tmp_path)).message
