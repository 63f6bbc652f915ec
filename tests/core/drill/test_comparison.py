"""The comparison with stock OVN: three setups from one lab, and the README shows what was measured."""

import json
import shutil
from dataclasses import replace
from pathlib import Path

import pytest
from tests.core.drill.report_figures_support import run
from tests.core.run_records import FAULT_MS, at

from ovenbird.model.errors import UserError
from ovenbird_lab.cli.drill_report import publish
from ovenbird_lab.drill.benchmarks import comparison, figures, tables
from ovenbird_lab.drill.record.record import Window

ROOT = Path(__file__).parents[3]
HELD = [Window(fault="cut", targets=("g1",), injected_ns=at(FAULT_MS), healed_ns=at(FAULT_MS + 7000), verified=True)]


def series(**stock):
    return [
        *(run(ms, windows=HELD) for ms in (900, 300, 600)),
        run(500, windows=HELD, baseline=True, same_timers=True),
        run(7000, windows=HELD, baseline=True, **stock),
    ]


def test_each_setup_has_a_median_unless_it_never_failed_over():
    text = comparison.markdown({comparison.KEY: json.loads(json.dumps(comparison.measured(series())))})
    ours, same, stock = (line.split(" | ")[2] for line in text.splitlines() if line.startswith("| `"))
    assert (int(ours), int(same)) == (pytest.approx(600, abs=20), pytest.approx(500, abs=20))
    assert stock == comparison.NO_FAILOVER


@pytest.mark.parametrize("runs", [series(lab="another"), series()[:-1], []])
def test_runs_from_two_labs_or_with_a_missing_setup_are_refused(runs):
    with pytest.raises(UserError) as refused:
        comparison.measured(runs)
    assert refused.value.code == "unlike_runs"


def test_runs_with_the_same_timers_never_count_as_stock_defaults():
    assert figures.measured(series())["drills"]["gateway-crash"][figures.BASELINE]["path_outage_ms"]["runs"] == 1


def test_series_of_a_host_with_the_kernel_datapath_keeps_all_setups():
    runs = [(replace(meta, machine={"datapath": "kernel"}), judged) for meta, judged in series()]
    assert list(comparison.measured(runs)["gateway-crash"]) == list(comparison.COLUMNS)


def test_series_of_the_emulated_machine_leaves_the_other_one_in_place(tmp_path):
    on_kernel = [(replace(meta, machine={"datapath": "kernel"}), judged) for meta, judged in series()[2:4]]
    for key, runs in ((comparison.KEY, series()), (comparison.KERNEL_KEY, on_kernel)):
        page, _ = publish({"drills": {}, key: comparison.measured(runs, key)}, tmp_path)
    userspace, kernel = (page.read_text().split(title)[1] for title, _ in comparison.SECTIONS.values())
    ranges = [next(line for line in text.splitlines() if "| `" in line).split(" | ")[3] for text in (userspace, kernel)]
    assert list(map(int, ranges[0].split(" to "))) == pytest.approx([300, 900], abs=20)
    assert ranges[1] == "-", "one run has no range"


def in_seconds(spread):
    median, best, worst = (f"{spread[key] / 1000:.2f}" for key in ("p50", "best", "worst"))
    return f"{median} s" + (f" ({best} to {worst})" if spread["runs"] > 1 else "")


def test_the_readme_shows_the_published_outages():
    readme = (ROOT / "README.md").read_text()
    for columns in json.loads((ROOT / "docs/figures.json").read_text())[comparison.KEY].values():
        cells = [
            in_seconds(side["path_outage_ms"]) if side["fails_over"] else comparison.NO_FAILOVER
            for side in columns.values()
        ]
        assert tables.line(cells) + "\n" in readme


def test_benchmarks_page_is_up_to_date(tmp_path):
    (tmp_path / "reference").mkdir()
    shutil.copy(ROOT / "docs/figures.json", tmp_path)
    page, _ = publish({"drills": {}}, tmp_path)
    assert page.read_text() == (ROOT / "docs/reference/benchmarks.md").read_text()
