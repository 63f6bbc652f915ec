"""`ovenbird drill soak` with a short fixed schedule. Random ones take too long for CI: see `scripts/soak`."""

import json
import subprocess

import pytest
from tests.lab.labs import unique_name

from ovenbird_lab.lab.node import ovenbird_command
from ovenbird_lab.lab.state import names

pytestmark = pytest.mark.lab

SCHEDULE = """\
shape: three
rounds:
  - - {at_s: 0, do: certificates, how: rotate-ca, host: h1, via: h1, kill_after_s: 2}
    - {at_s: 1, do: power-off, host: h3, for_s: 8}
    - {at_s: 2, do: guest, how: move, host: h1}
    - {at_s: 3, do: link-down, how: eth1, host: h1, for_s: 5}
"""


def test_cluster_converges_after_overlapping_faults_and_a_killed_command(tmp_path):
    name, file = unique_name(), tmp_path / "schedule.yaml"
    file.write_text(SCHEDULE)
    words = ["--lab", name, "drill", "soak", "--replay", str(file), "--reports", str(tmp_path), "-o", "json"]
    done = subprocess.run([*ovenbird_command(), *words], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    result = json.loads(done.stdout)
    assert (result["outcome"], result["steps"], result["violations"]) == ("pass", 4, [])
    assert result["changes"] > 0
    timeline = (tmp_path / result["report"] / "timeline.txt").read_text()
    assert "streams without replies: east-west" in timeline, "the faults had no effect"
    assert name not in names()
