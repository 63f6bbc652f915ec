"""scripts/demo explains every result of its drill, whether it ran once, several times or not at all."""

import subprocess
import sys
from pathlib import Path

import pytest
from tests.core.run_records import FAULT_MS, record, stream, with_log_line

from ovenbird_lab.cli import drill
from ovenbird_lab.drill.catalogue.all import BY_NAME
from ovenbird_lab.drill.judge.judge import judge
from ovenbird_lab.drill.results.judged import judged
from ovenbird_lab.drill.run.suite import Finished

DRILL = BY_NAME["gateway-crash"]
OUTAGE, NOISE = (FAULT_MS, FAULT_MS + 600), (FAULT_MS - 900, FAULT_MS - 300)


def finished(lost: tuple[int, int], error: str = "") -> Finished:
    run = record(stream("snat", lost), stream("floating-ip", lost), stream("east-west"))
    run = with_log_line(run, error) if error else run
    return Finished(drill=DRILL, record=run, judged=judged(run, DRILL, judge(run, DRILL.expect)), folder=Path("folder"))


def shown(result: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "tools.demo_result"]
    return subprocess.run(
        command, input=result, capture_output=True, text=True, cwd=Path(__file__).parents[3], check=False
    )


@pytest.mark.parametrize(
    ("losses", "verdicts"),
    [
        ([OUTAGE], ["PASS"]),
        ([NOISE, OUTAGE], ["NOT MEASURED; the drill was repeated", "PASS"]),
        ([NOISE, NOISE], ["NOT MEASURED; the drill was repeated", "NOT MEASURED"]),
        ([(FAULT_MS, FAULT_MS + 3000)], ["FAIL"]),
    ],
)
def test_each_run_is_named_and_only_a_valid_one_has_an_outage(losses, verdicts, capsys) -> None:
    drill._report([finished(lost) for lost in losses], None, "json")
    output = shown(capsys.readouterr().out).stdout
    assert [line.partition(": ")[2] for line in output.splitlines() if line.startswith("gateway-crash")] == verdicts
    assert ("outage seen by a workload" in output) == (losses[-1] != NOISE)
    assert ("too busy" in output) == (NOISE in losses)


def test_error_in_a_log_is_quoted(capsys) -> None:
    drill._report([finished(OUTAGE, "fsync failed")], None, "json")
    assert "evidence: fsync failed" in shown(capsys.readouterr().out).stdout


@pytest.mark.parametrize("result", ["", '{"error": {"message": "the cluster is not healthy"}}'])
def test_drill_that_did_not_run_is_a_failure_with_its_error(result: str) -> None:
    done = shown(result)
    assert (done.returncode, (result or "printed nothing") in done.stderr) == (1, True)
