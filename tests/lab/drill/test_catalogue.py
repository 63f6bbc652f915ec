"""Every drill passes within its own limits, on the smallest lab that it accepts."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from dataclasses import replace
from functools import cache
from pathlib import Path

import pytest
from tests.lab.labs import Topology
from tests.lab.verdicts import require_pass
from tests.releases import HAS_PRE_VOTE

from ovenbird_lab.drill.catalogue.all import DRILLS, PACEMAKER
from ovenbird_lab.drill.catalogue.gateways import FORWARDING, GATEWAYS, ZONES
from ovenbird_lab.drill.catalogue.members import MEMBERS
from ovenbird_lab.drill.catalogue.script import Drill, Needs
from ovenbird_lab.drill.judge.judge import Outcome, judge
from ovenbird_lab.drill.record.outage import largest
from ovenbird_lab.drill.report.report import folder_name, lab_logs, write_report
from ovenbird_lab.drill.run import runner
from ovenbird_lab.drill.run.setup import Setup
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
    record = asyncio.run(runner.run(setup.lab, drill, progress=print, setup=setup))
    expect = drill.for_record(record).expect
    if drill.name == "member-added-during-partition" and not HAS_PRE_VOTE:
        # The returning member deposes the leader, and five stock servers need any number of elections for the next.
        nb, healed_ns = next(one for one in record.streams if one.kind == "nb"), record.meta.windows[0].healed_ns
        before = replace(nb, received=[one for one in nb.received if one[1] <= healed_ns])
        assert largest(before, record.fault_ns, healed_ns).ms <= expect.streams["nb"]
        expect = replace(expect, write_outage_ms=None, streams={})
    verdict = judge(record, expect)
    print(f"outage {verdict.measurements.outage_ms} ms, of writes {verdict.measurements.write_outage_ms} ms")  # noqa: T201
    folder = REPORTS / folder_name(record.meta)  # for `ovenbird drill figures` too
    write_report(folder, record, drill, verdict, logs={} if verdict.outcome is Outcome.PASS else lab_logs(setup.lab))
    print(f"report: {folder}")  # noqa: T201
    require_pass(verdict.outcome.value, verdict.reasons, record)
