"""`ovenbird drill connections` at full size. It builds its own lab, and waits four times for five minutes."""

import json
import subprocess

import pytest

from ovenbird_lab.lab.node import ovenbird_command

pytestmark = pytest.mark.lab


@pytest.mark.timeout(1500)
def test_drill_passes_with_connections_that_were_idle_for_five_minutes() -> None:
    words = ["drill", "connections", "--idle", "300", "-o", "json"]
    done = subprocess.run([*ovenbird_command(), *words], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert len(json.loads(done.stdout)["runs"]) == 5
