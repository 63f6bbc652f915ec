"""A report that was delayed on its way is recognized, whatever its host's clock says."""

import time

import pytest

from ovenbird.controller.store.records import NodeRecord
from ovenbird.controller.store.state import _with_arrival_time


@pytest.mark.parametrize("ahead_s", [0, -3600, 60])
def test_delay_is_measured_against_earlier_reports_and_a_clock_step_is_forgotten(ahead_s):
    node, found = NodeRecord(name="g1"), []
    for delay_s in (0, 0, 3, 0, 100, 100, 100):
        node = _with_arrival_time(NodeRecord(name="g1", heartbeat_s=time.time() + ahead_s - delay_s), node)
        found.append(node.is_late)
    assert found == [False, False, True, False, True, True, False]
