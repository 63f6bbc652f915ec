"""Drills on a cluster that is in use: an invalid run, a killed runner, and refused drills."""

import asyncio
import dataclasses
import os
import signal
import subprocess
from itertools import pairwise
from pathlib import Path

import pytest
from tests.interfaces.command import PROGRAM
from tests.lab.cluster.site import FULL, RunningCluster
from tests.lab.cluster.status.drills_support import drill_objects
from tests.waiting import eventually_sync

from ovenbird_lab.drill.catalogue.all import BY_NAME
from ovenbird_lab.drill.judge.judge import Outcome, judge
from ovenbird_lab.drill.load import adaptive_rate
from ovenbird_lab.drill.run import fault, runner
from ovenbird_lab.lab import faults
from ovenbird_lab.lab.faults.daemons import Kill

pytestmark = [pytest.mark.lab, pytest.mark.topology(FULL)]


class Harmless(Kill):
    """A planted bug: a fault that does nothing."""

    def act(self) -> None:
        """Leave the daemon alone."""


def test_run_whose_fault_has_no_effect_is_invalid(breakable: RunningCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fault, "FAULTS", {**fault.FAULTS, "kill": Harmless})
    drill = dataclasses.replace(BY_NAME["gateway-crash"], returns=BY_NAME["noop"].returns, settle_s=0.5, spacing_ms=200)
    record = asyncio.run(runner.run(breakable.lab, drill, progress=lambda _line: None))
    verdict = judge(record, drill.expect)
    assert verdict.outcome is Outcome.INVALID
    assert any("could not verify" in reason for reason in verdict.reasons)
    assert verdict.measurements.outage_ms is None


def test_every_write_is_a_new_one_after_the_load_was_reduced(
    breakable: RunningCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(adaptive_rate, "MIN_IDLE", 2.0)  # no machine is that idle
    drill = dataclasses.replace(BY_NAME["noop"], spacing_ms=20, writes_per_s=5)
    record = asyncio.run(runner.run(breakable.lab, drill, progress=lambda _line: None))
    acked = [write for write in record.writes if write.outcome == "acked"]
    consecutive = [(one, later) for one, later in pairwise(acked) if one.answered_ns < later.sent_ns]
    assert record.streams[0].interval_ms == 40
    assert consecutive
    assert [later.number for one, later in consecutive if later.revision <= one.revision] == []


@pytest.mark.quiet  # a drill's load starves the other lab
def test_heal_cleans_up_after_a_killed_runner(breakable: RunningCluster, tmp_path: Path) -> None:
    command = [*PROGRAM, "--lab", breakable.lab.name, "drill", "run", "gateway-tunnel-cut", "--reports", str(tmp_path)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, start_new_session=True) as running:
        eventually_sync(lambda: faults.active(breakable.lab), within_s=180)
        os.killpg(running.pid, signal.SIGKILL)
    assert drill_objects(breakable)
    assert breakable.cli("drill", "heal").status == 0
    assert faults.active(breakable.lab) == []
    assert drill_objects(breakable) == []
    breakable.settled()


def test_unsupported_or_unknown_drill_is_refused(site: RunningCluster) -> None:
    done = site.cli("drill", "run", "controller-kill", "--baseline")
    assert done.status == 3
    assert "no baseline" in done.err
    done = site.cli("drill", "run", "gateway-crush")
    assert done.status == 2
    assert "gateway-crash" in done.err
