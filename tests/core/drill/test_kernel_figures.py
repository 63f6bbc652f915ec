"""Figures with the kernel's datapath: a table of their own, in place of a lab's."""

import json

from tests.core.drill.test_goals import measured, row

from ovenbird_lab.drill.report import figures, goals, kernel

KERNEL = {"machine": {"datapath": "kernel"}, "versions": {"ovenbird": "0.1.0+1234567"}}
CRASH = "ovs-vswitchd of the active gateway killed"


def test_they_replace_the_series_of_a_lab_and_are_not_compared_with_stock_ovn_of_another_machine():
    lab = figures.merge(measured(900, 950), measured(1300, baseline=True))
    both = json.loads(json.dumps(figures.merge(lab, measured(150, **KERNEL))))
    cells = dict(zip(kernel.HEADS, row(kernel.markdown(both), CRASH), strict=True))
    assert (cells["Runs"], cells["Drill"]) == ("1", "`gateway-crash`")
    assert 145 <= int(cells["Outage"]) <= 160
    assert "stock" not in kernel.markdown(both).lower()
    assert "ovenbird 0.1.0+1234567" in kernel.markdown(both)
    assert CRASH not in goals.markdown(both)
    assert "gateway-crash" not in figures.markdown(both)


def test_what_a_lab_measures_later_is_shown_again_beside_them():
    both = figures.merge(measured(150, **KERNEL), measured(900))
    assert CRASH in kernel.markdown(both)
    assert "gateway-crash" in figures.markdown(both)
    assert CRASH in goals.markdown(both)


def test_without_them_there_is_no_table():
    assert kernel.markdown(measured(900)) == ""
