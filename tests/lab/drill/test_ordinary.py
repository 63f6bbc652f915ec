"""The table of ordinary events, beside stock OVN. The results go to reports/guarantees, by release and datapath."""

from functools import cache

import pytest
from tests.lab.drill.guarantees_support import RESULTS
from tests.lab.labs import Topology
from tests.releases import OVN

from ovenbird_lab.drill.guarantees.ordinary.run import run_case
from ovenbird_lab.drill.guarantees.ordinary.site import Site, lab_spec
from ovenbird_lab.drill.guarantees.ordinary.table import UPLINKS, cases
from ovenbird_lab.drill.guarantees.results import publish

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]
ROW_IN_CI = "plain", "pings-ignored"


@cache
def lab_of(uplink):
    return pytest.mark.topology(Topology(lab_spec("unnamed", uplink), prepare=lambda lab: Site(lab).prepare()))


def as_parameter(case):
    marks = [lab_of(case.uplink), *[pytest.mark.ci] * ((case.uplink, case.event) == ROW_IN_CI)]
    return pytest.param(case, id=case.name.replace(" ", "-"), marks=marks)


@pytest.mark.parametrize("case", [as_parameter(case) for uplink in UPLINKS for case in cases(uplink)])
def test_event_costs_no_more_than_with_stock_ovn(lab, case):
    cell = run_case(Site(lab), case)
    publish([cell], RESULTS / OVN)
    assert list(cell.failures()) == []
