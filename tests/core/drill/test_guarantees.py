"""The expectations of the table of guarantees, and its page."""

from dataclasses import replace
from itertools import combinations, product

import pytest
from tests.cache import CHECKOUT

from ovenbird.model.errors import UserError
from ovenbird_lab.drill.guarantees import table
from ovenbird_lab.drill.guarantees.page import markdown
from ovenbird_lab.drill.guarantees.results import PAGE, RESULTS, page_of, publish, read_cells
from ovenbird_lab.drill.guarantees.table import LAYOUTS, ROUTERS, Case, Cell, Impact
from ovenbird_lab.drill.guarantees.truth import status_error

CASE = Case(layout=LAYOUTS["bgp-dedicated"], condition="normal", event="uplink-down")
MOVED = Impact(outage_ms=600, service="snat", connections=8, survived=8)


def cell(case=CASE, router="shared", **changes):
    return Cell(case=case, routers=dict.fromkeys(ROUTERS, MOVED) | {router: replace(MOVED, **changes)})


def test_labs_cover_every_pair_of_uplink_hosts_and_networks():
    values = {"uplink": table.UPLINKS, "hosts": table.HOSTS, "has_tunnel_network": (False, True)}
    for first, second in combinations(values, 2):
        covered = {(getattr(layout, first), getattr(layout, second)) for layout in LAYOUTS.values()}
        assert covered == set(product(values[first], values[second]))


@pytest.mark.parametrize(
    "failed",
    [
        cell(outage_ms=None),
        cell(outage_ms=10_200),
        cell(survived=7),
        cell(replace(CASE, is_return=True), outage_ms=1200),
        cell(replace(CASE, condition="no-databases", is_return=True), "gateway-router", outage_ms=11_800),
        replace(cell(), status_error="untrue"),
        replace(cell(replace(CASE, event="drain")), was_refused=True),
    ],
)
def test_cell_fails_and_the_page_lists_it(failed):
    assert len(list(failed.failures())) == 1
    assert f"`{failed.case.name}`" in markdown([failed])
    assert f"`{CASE.name}`" not in markdown([cell()])


def test_limit_excuses_only_its_routers_and_only_if_the_cluster_has_reported_it():
    case = replace(CASE, condition="no-databases")
    pinned = cell(case, "gateway-router", outage_ms=None)
    assert list(pinned.failures())
    assert not list(replace(pinned, is_limit_reported=True).failures())
    assert list(replace(cell(case, outage_ms=None), is_limit_reported=True).failures())


def test_status_must_report_the_gateway_and_agree_with_the_traffic():
    port = {"name": "shared", "verdict": "degraded", "active": "g2"}
    status = {"verdict": "degraded", "routers": [port], "reasons": [{"subject": "g1", "message": "no carrier"}]}
    assert not status_error(status, CASE, "g1", ())
    for untrue in ({"reasons": []}, {"routers": [port | {"active": "g1"}]}, {"routers": [port | {"verdict": "down"}]}):
        assert status_error(status | untrue, CASE, "g1", ())
    assert status_error(status, replace(CASE, is_return=True), "g1", ())


def test_new_results_replace_only_their_own_cells(tmp_path):
    other = cell(replace(CASE, event="power-loss"))
    publish([cell(outage_ms=None), other], tmp_path)
    publish([cell()], tmp_path)
    kept, replaced = read_cells(tmp_path)
    assert (kept, replace(replaced, earlier=())) == (other, cell())


def test_page_counts_a_cell_that_has_failed_before_it_passed(tmp_path):
    for attempt in (cell(outage_ms=None), cell(), cell()):
        page = publish([replace(attempt, commit="1234abcd")], tmp_path).read_text()
    (stored,) = read_cells(tmp_path)
    assert [attempt.failures for attempt in stored.earlier] == [("shared: snat did not resume",), ()]
    assert f"`{CASE.name}` at 1234abcd: shared: snat did not resume" in page


def test_router_that_stays_down_by_a_limit_is_not_counted_as_survived():
    limited = cell(replace(CASE, condition="no-databases"), "gateway-router", outage_ms=None)
    page = markdown(
        [cell(), replace(limited, is_limit_reported=True), cell(replace(CASE, event="ip-dropped"), survived=0)]
    )
    assert "| Faults | 1 | 1 | 1 |" in page


def test_damaged_results_are_reported_and_kept(tmp_path):
    (tmp_path / RESULTS).write_text("<<<<<<< HEAD\n")
    with pytest.raises(UserError, match="line 1"):
        publish([cell()], tmp_path)
    assert (tmp_path / RESULTS).read_text() == "<<<<<<< HEAD\n"


def test_published_page_is_that_of_the_published_results():
    assert (CHECKOUT / "docs" / PAGE).read_text() == page_of(CHECKOUT / "docs")
