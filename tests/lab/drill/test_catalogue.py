"""Every drill passes within its own limits, on the smallest lab that it accepts."""

import asyncio
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest
from tests.lab.labs import Topology, skip_without_loop_devices
from tests.lab.verdicts import require_pass

from ovenbird_lab.drill.catalogue.all import DRILLS, PACEMAKER
from ovenbird_lab.drill.catalogue.gateways import FORWARDING, GATEWAYS, ZONES
from ovenbird_lab.drill.catalogue.members import MEMBERS
from ovenbird_lab.drill.catalogue.script import Drill, Inject, Needs
from ovenbird_lab.drill.judge.judge import Outcome, judge
from ovenbird_lab.drill.report.report import folder_name, lab_logs, write_report
from ovenbird_lab.drill.run import runner
from ovenbird_lab.drill.run.setup import Setup
from ovenbird_lab.lab.faults import DiskFull
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.topology import ACTIVE_BACKUP, RAFT

pytestmark = [pytest.mark.lab, pytest.mark.quiet]
REPORTS = Path(__file__).parents[3] / "reports/tests/drills"


@cache
def topology(needs: Needs) -> Topology:
    if needs.zones:
        return Topology.of((REPORTS.parents[2] / "examples/lab-site.yaml").read_text())
    databases = ACTIVE_BACKUP if needs.active_backup else RAFT
    return Topology.sized(central=needs.centrals, gateways=needs.gateways, computes=needs.computes, databases=databases)


def case(drill: Drill):
    """The first word of the ID selects the shard."""
    groups = {"gateways": GATEWAYS, "forwarding": FORWARDING + ZONES, "members": MEMBERS + PACEMAKER}
    group = next((name for name, drills in groups.items() if drill in drills), "control")
    return pytest.param(drill, id=f"{group}-{drill.name}", marks=pytest.mark.topology(topology(drill.needs)))


@pytest.fixture(scope="module")
def setup(shared_lab: Lab) -> Iterator[Setup]:
    made = Setup(shared_lab, print)
    yield made
    assert asyncio.run(made.close()) == []


@pytest.mark.parametrize("drill", [case(drill) for drill in DRILLS])
def test_drill_passes(setup: Setup, drill: Drill) -> None:
    if any(isinstance(step, Inject) and step.kind == DiskFull.kind for step in drill.steps):
        skip_without_loop_devices()
    record = asyncio.run(runner.run(setup.lab, drill, progress=print, setup=setup))
    verdict = judge(record, drill.for_record(record).expect)
    print(f"outage {verdict.measurements.outage_ms} ms, of writes {verdict.measurements.write_outage_ms} ms")  # noqa: T201
    folder = REPORTS / folder_name(record.meta)  # for `ovenbird drill figures` too
    write_report(folder, record, drill, verdict, logs={} if verdict.outcome is Outcome.PASS else lab_logs(setup.lab))
    print(f"report: {folder}")  # noqa: T201
    require_pass(verdict.outcome.value, verdict.reasons, record)
