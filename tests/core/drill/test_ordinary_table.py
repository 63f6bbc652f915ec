"""What makes a cell of the table of ordinary events fail, and how it is published."""

from dataclasses import replace

import pytest

from ovenbird_lab.drill.guarantees.ordinary.events import ACTIONS
from ovenbird_lab.drill.guarantees.ordinary.table import EVENTS, Case, Cell, Measurement
from ovenbird_lab.drill.guarantees.results import publish

STOCK = Measurement(outages_ms={"r1/snat": [2500, 3000]}, connections=2, broken=["r2/download"])
CASE = Case(uplink="plain", placement="both", event="underlay-pause")
SAME = Cell(case=CASE, ours=STOCK, stock=STOCK, moved=[], blamed=[])


def test_every_event_can_be_brought_about():
    assert ACTIONS.keys() == EVENTS.keys()


@pytest.mark.parametrize(
    ("fields", "failure"),
    [
        ({"ours": replace(STOCK, outages_ms={"r1/snat": [3300, 3300]})}, ""),
        ({"ours": replace(STOCK, outages_ms={"r1/snat": [3301, 3400]})}, "r1/snat stopped for 3301 ms"),
        ({"ours": replace(STOCK, broken=["r1/download"])}, "connections broke that stock OVN keeps: r1/download"),
        ({"moved": ["r1"]}, "r1 moved"),
        ({"blamed": ["g1"]}, "g1 was blamed"),
    ],
)
def test_cell_that_is_worse_than_stock_ovn_is_published_as_such(tmp_path, fields, failure):
    page = publish([replace(SAME, **fields)], tmp_path).read_text()
    assert failure in page
    assert ("**worse**" in page, "0 of 1 cells" in page) == (bool(failure), bool(failure))


def test_full_link_excuses_only_the_services_that_share_it_with_stock_ovn():
    stock = replace(STOCK, outages_ms={"worst": [3000], "affected": [500], "elsewhere": [0]})
    ours = replace(STOCK, outages_ms={"worst": [500], "affected": [3000], "elsewhere": [500]})
    cell = replace(SAME, case=replace(CASE, event="uplink-flooded"), ours=ours, stock=stock)
    assert [failure.split()[0] for failure in cell.failures()] == ["elsewhere"]
