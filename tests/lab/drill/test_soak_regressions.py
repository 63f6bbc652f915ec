"""Replays the schedules of soak tests that once failed. To add one, put its failing rounds into `schedules`."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest
from tests.hosts.machine import logs_folder
from tests.lab.labs import unique_name

from ovenbird_lab.lab.node import ovenbird_command

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900)]
SCHEDULES = sorted(Path(__file__).with_name("schedules").glob("*.yaml"))


@pytest.mark.parametrize("schedule", SCHEDULES, ids=lambda file: file.stem)
def test_schedule_that_once_failed_passes(schedule, tmp_path):
    words = ["--lab", unique_name(), "drill", "soak", "--replay", str(schedule), "--reports", str(tmp_path)]
    done = subprocess.run([*ovenbird_command(), *words, "-o", "json"], capture_output=True, text=True, check=False)
    if done.returncode:  # later runs of pytest delete `tmp_path`
        shutil.copytree(tmp_path, logs_folder("labs", schedule.stem), dirs_exist_ok=True)
    assert done.returncode == 0, done.stderr
    result = json.loads(done.stdout)
    assert (result["outcome"], result["violations"]) == ("pass", [])
    assert result["changes"] > 0
