"""The table of guarantees: each gateway event on each uplink and layout. The results go to reports/guarantees."""

from __future__ import annotations

import pytest
from tests.cache import CHECKOUT
from tests.lab.labs import IN_GUEST, Topology

from ovenbird_lab.drill.guarantees import testbed
from ovenbird_lab.drill.guarantees.results import publish
from ovenbird_lab.drill.guarantees.run import run_case
from ovenbird_lab.drill.guarantees.site import Site
from ovenbird_lab.drill.guarantees.table import CONDITIONS, EVENTS, LAYOUTS, NORMAL, Case

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]
RESULTS = CHECKOUT / "reports" / ("guarantees-kernel" if IN_GUEST else "guarantees")
ROW_IN_CI = "bgp-dedicated", NORMAL


def cases_of(layout):
    topology = Topology(testbed.Testbed(layout).lab_spec("unnamed"), prepare=lambda lab: Site(lab, layout).prepare())
    for condition in CONDITIONS:
        marks = [pytest.mark.topology(topology)]
        if (layout.name, condition) == ROW_IN_CI:
            marks.append(pytest.mark.ci)
        for event in EVENTS:
            case = Case(layout=layout, condition=condition, event=event)
            yield pytest.param(case, id=case.name.replace(" ", "-"), marks=marks)


@pytest.mark.parametrize("case", [case for layout in LAYOUTS.values() for case in cases_of(layout)])
def test_event_and_return_meet_their_expectation(lab, case):
    cells = run_case(Site(lab, case.layout), case)
    publish(cells, RESULTS)
    assert [f"{cell.case.name}: {failure}" for cell in cells for failure in cell.failures()] == []
