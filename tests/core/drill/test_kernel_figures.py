"""Results with the kernel datapath have their own table and replace the userspace results."""

import json

from tests.core.drill.goals_support import CRASH, measured, row

from ovenbird_lab.drill.benchmarks import figures, goals, kernel

KERNEL = {"machine": {"datapath": "kernel"}, "versions": {"ovenbird": "0.1.0+1234567"}}


def test_kernel_results_replace_userspace_results_and_are_not_compared_with_stock_ovn():
    lab = figures.merge(measured(900, 950), measured(1300, baseline=True))
    both = json.loads(json.dumps(figures.merge(lab, measured(150, **KERNEL))))
    cells = dict(zip(kernel.HEADS, row(kernel.markdown(both), CRASH), strict=True))
    assert (cells["Runs"], cells["Drill"]) == ("1", "`gateway-crash`")
    assert 145 <= int(cells["Outage"]) <= 160
    assert "stock" not in kernel.markdown(both).lower()
    assert "Ovenbird 0.1.0+1234567" in kernel.markdown(both)
    assert CRASH not in goals.markdown(both)
    assert "gateway-crash" not in figures.markdown(both)


def test_later_userspace_results_are_shown_as_well():
    both = figures.merge(measured(150, **KERNEL), measured(900))
    assert CRASH in kernel.markdown(both)
    assert "gateway-crash" in figures.markdown(both)
    assert CRASH in goals.markdown(both)


def test_no_table_without_kernel_results():
    assert kernel.markdown(measured(900)) == ""
