"""Statistics over repeats, comparisons, JUnit export, and the benchmarks page."""

import json
from dataclasses import replace
from xml.etree import ElementTree

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.core.drill.report_figures_support import run
from tests.core.run_records import DRILL, FAULT_MS, at, record, with_log_line

from ovenbird_lab.drill.benchmarks import figures
from ovenbird_lab.drill.judge.judge import judge
from ovenbird_lab.drill.record.record import Window
from ovenbird_lab.drill.results.compare import compare
from ovenbird_lab.drill.results.judged import Judged, judged
from ovenbird_lab.drill.results.junit import junit
from ovenbird_lab.drill.results.repeats import percentile, repeats, spread

# Repeats.


def test_percentile_is_a_measured_value():
    assert percentile([10, 20, 30, 40], 50) == 20
    assert percentile([10, 20, 30], 50) == 20
    assert percentile([7], 95) == 7
    assert percentile(list(range(1, 21)), 95) == 19


@given(st.lists(st.floats(0, 1e6), min_size=1, max_size=60))
def test_percentiles_are_conservative(values):
    found = spread(values)
    assert found.p50 in values
    assert sum(value <= found.p50 for value in values) >= len(values) / 2
    assert found.best <= found.p50 <= found.worst
    if len(values) < 20:
        assert found.p95 is None
    else:
        assert found.p50 <= found.p95 <= found.worst
        assert sum(value <= found.p95 for value in values) >= 0.95 * len(values)


def test_invalid_runs_are_counted_but_not_measured():
    verdicts = [run(ms)[1].verdict for ms in (600, 700, 3000)] + [run(9000, verified=False)[1].verdict]
    found = repeats(verdicts)
    assert found.outcomes == {"pass": 2, "fail": 1, "invalid": 1}
    assert found.outage_ms.runs == 3
    assert found.noise_ms.runs == 3
    assert found.outage_ms.worst == pytest.approx(3000, abs=50)
    assert repeats([verdicts[-1]]).outage_ms is None
    assert repeats([]).outcomes == {"pass": 0, "fail": 0, "invalid": 0}


# Comparing.


def test_comparison_has_ratios_and_new_failure_reasons():
    found = compare([run(600)[1]], [run(3000)[1]])
    outage = next(pair for pair in found.pairs if pair.figure == "outage_ms")
    assert outage.ratio == pytest.approx(5, abs=0.2)
    assert not outage.within_noise
    assert found.appeared == ("snat: over its limit",)
    assert found.gone == ()
    assert compare([run(3000)[1]], [run(600)[1]]).gone == found.appeared
    assert json.dumps(found.to_json())


def test_same_reason_with_a_different_value_is_not_a_difference():
    found = compare([run(2000)[1]], [run(3000)[1]])
    assert (found.appeared, found.gone) == ((), ())


def test_difference_within_the_noise_is_flagged():
    found = compare([run(650)[1]], [run(652)[1]])
    assert next(pair for pair in found.pairs if pair.figure == "outage_ms").within_noise


def test_repeats_are_compared_by_their_percentiles():
    found = compare([run(ms)[1] for ms in (600, 650, 700)], [run(ms)[1] for ms in (900, 950)])
    assert {"outage_ms p50", "outage_ms worst"} <= {pair.figure for pair in found.pairs}
    assert "outage_ms p95" not in {pair.figure for pair in found.pairs}
    assert found.runs == (3, 2)


def test_new_violation_is_listed():
    broken = with_log_line(record(), "internal error")
    whole = judged(record(), DRILL, judge(record(), DRILL.expect))
    found = compare([whole], [judged(broken, DRILL, judge(broken, DRILL.expect))])
    assert found.appeared == ("no-unannounced-error: violated",)


def test_verdict_survives_a_json_round_trip():
    for _meta, each in (run(), run(3000), run(verified=False)):
        assert Judged.from_json(json.loads(json.dumps(each.to_json()))).to_json() == each.to_json()


# JUnit.


def test_junit_distinguishes_pass_fail_invalid_and_expected_failure():
    expected = replace(DRILL, expected_failure="not yet \x00 <watched>")
    runs = [run(), run(3000), run(verified=False), run(3000, drill=expected), run(3000, baseline=True)]
    text = junit([(*one, False) for one in runs])
    suite = ElementTree.fromstring(text.encode())
    cases = suite.findall("testcase")
    assert [[child.tag for child in case if child.tag != "system-out"] for case in cases] == [
        [],
        ["failure"],
        ["error"],
        ["skipped"],
        [],
    ]
    counts = {key: suite.get(key) for key in ("tests", "failures", "errors", "skipped")}
    assert counts == {"tests": "5", "failures": "1", "errors": "1", "skipped": "1"}
    assert cases[3].find("skipped").get("message") == "not yet ? <watched>"
    assert float(cases[0].get("time")) == 29.0
    assert cases[4].get("classname") == "baseline.gateway-crash"


def test_junit_skips_an_invalid_run_that_was_retried():
    text = junit([(*run(verified=False), True), (*run(), False)])
    suite = ElementTree.fromstring(text.encode())
    assert {key: suite.get(key) for key in ("tests", "failures", "errors", "skipped")} == {
        "tests": "2",
        "failures": "0",
        "errors": "0",
        "skipped": "1",
    }
    assert suite.find("testcase/skipped").get("message").startswith("retried because the run was invalid: ")


# The benchmarks page.


def tables(text):
    """Return section title -> drill -> column heading -> cell."""
    found = {}
    for title, *lines in (part.splitlines() for part in text.split("## ")[1:]):
        heads, *rows = [line.strip("| ").split(" | ") for line in lines if line.startswith("|")] or [[]]
        found[title] = {row[0].strip("`"): dict(zip(heads, row, strict=True)) for row in rows[1:]}
    return found


GATEWAY_DRILLS, STOCK = "Gateway drills", "Stock OVN at its default timers"
NOOP = replace(DRILL, name="noop")


def both():
    return [run(600), run(650), run(700), run(1300, baseline=True), run(0, drill=NOOP)]


def test_benchmarks_show_ovenbird_and_stock_ovn():
    text = figures.markdown(figures.measured(both()))
    ours, stock = (tables(text)[title]["gateway-crash"] for title in (GATEWAY_DRILLS, STOCK))
    assert (float(ours["Median"]), float(ours["Worst"])) == (pytest.approx(650, abs=20), pytest.approx(700, abs=20))
    assert float(stock["Worst"]) == pytest.approx(1300, abs=50)
    assert (ours["Runs"], stock["Runs"]) == ("3", "1")
    assert "Median" not in stock, "one run has no median"
    assert "cpus 2" in text


def test_compared_drill_is_not_repeated_but_its_failed_run_is_listed():
    failed = run(3000)
    text = figures.markdown(figures.measured([*both(), failed]), compared={"gateway-crash"})
    assert tables(text).keys().isdisjoint({GATEWAY_DRILLS, STOCK})
    assert failed[1].verdict.reasons[0] in text.partition("## Failed runs")[2]


def test_lossy_drill_shows_when_the_router_has_left_instead_of_an_outage():
    lossy = replace(DRILL, name="gateway-lossy-uplink", expect=replace(DRILL.expect, settles_s=5.0))
    held = Window(fault="loss", targets=("g1",), injected_ns=at(FAULT_MS), healed_ns=at(FAULT_MS + 7000), verified=True)
    found = tables(figures.markdown(figures.measured([run(100, drill=lossy, windows=[held])])))
    row = found["Packet loss, and failures without the central hosts"][lossy.name]
    assert row["Median"] == "640", "g2 claims the router then; g1's claim after the fault does not count"
    assert GATEWAY_DRILLS not in found


def test_control_plane_drills_show_the_write_outage():
    found = tables(figures.markdown(figures.measured(both()), control_plane=["gateway-crash"]))
    assert GATEWAY_DRILLS not in found
    assert "API writes" in found["Control plane and host drills"]["gateway-crash"]


@pytest.mark.parametrize("figure", ["outage_ms", "return_outage_ms"])
def test_traffic_is_the_longest_gap_of_the_fault_and_the_return(figure):
    measured = figures.measured(both())
    measured["drills"]["gateway-crash"]["ours"][figure] = {"worst": 3192.0}
    found = tables(figures.markdown(measured, control_plane=["gateway-crash"]))
    assert found["Control plane and host drills"]["gateway-crash"]["Traffic"] == "3192"


def test_invalid_runs_and_seeds_stay_off_the_page():
    invalid = run(9000, verified=False)
    text = figures.markdown(figures.measured([*both(), invalid, run(3000, seed=987654)]))
    assert tables(text)[GATEWAY_DRILLS].keys() == {"gateway-crash"}, "the only run of noop is invalid"
    assert tables(text)[GATEWAY_DRILLS]["gateway-crash"]["Runs"] == "4 (1 failed)"
    assert invalid[1].verdict.reasons[0] not in text
    assert "987654" not in text


def test_merge_replaces_only_the_measured_side_of_a_drill():
    old = figures.measured(both())
    new = figures.measured([run(900, versions={"ovn": "24.03"})])
    merged = json.loads(json.dumps(figures.merge(old, new)))
    assert figures.merge({}, old) == old
    assert merged["drills"]["noop"] == old["drills"]["noop"]
    assert merged["drills"]["gateway-crash"]["baseline"] == old["drills"]["gateway-crash"]["baseline"]
    text = figures.markdown(merged)
    assert float(tables(text)[GATEWAY_DRILLS]["gateway-crash"]["Worst"]) == pytest.approx(900, abs=50)
    assert "OVN 24.03" in text
    assert old == figures.measured(both())


def test_older_row_without_a_newer_measurement_shows_a_dash():
    old = json.loads(json.dumps(figures.measured([*both(), run(3000)])))
    for key in ("path_outage_ms", "failures", "detect_limits_ms"):
        del old["drills"]["gateway-crash"]["ours"][key]
    row = tables(figures.markdown(old))[GATEWAY_DRILLS]["gateway-crash"]
    assert (row["Worst"], row["Runs"]) == ("-", "4 (1 failed)")


def test_one_failed_run_among_many_is_not_hidden():
    failed = run(3000)
    text = figures.markdown(figures.measured([run(600), run(600), failed]))
    assert tables(text)[GATEWAY_DRILLS]["gateway-crash"]["Runs"] == "3 (1 failed)"
    assert failed[1].verdict.reasons[0] in text.partition("## Failed runs")[2]


def test_expected_failure_shows_its_reason():
    drill = replace(DRILL, expected_failure="no | watch")
    assert "Known limitation: no \\| watch." in figures.markdown(figures.measured([run(3000, drill=drill)]))


def test_benchmarks_page_is_deterministic():
    found = figures.measured(both())
    assert figures.markdown(found) == figures.markdown(json.loads(json.dumps(found)))
