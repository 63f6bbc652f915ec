"""Results from test machines on the benchmarks page."""

import json
from pathlib import Path

from click.testing import CliRunner

from ovenbird_lab.cli.drill_report import figures
from ovenbird_lab.drill.benchmarks import failover
from ovenbird_lab.drill.benchmarks.upgrade import FILE, GAPS


def test_upgrade_results_are_published_exactly_once(tmp_path: Path) -> None:
    host = {"host": "h3", "note": "", "at_s": {"began": 9.0, "healthy": 70.0}, "gaps_s": dict.fromkeys(GAPS, 0.125)}
    result = {"date": "2026-12-24", "machine": {"processors": "2"}, "versions": {}, "hosts": [host]}
    (tmp_path / FILE).write_text(json.dumps(result))
    for _ in range(2):
        done = CliRunner().invoke(figures, [str(tmp_path), "--into", str(tmp_path)], catch_exceptions=False)
        assert done.exit_code == 0
    page = (tmp_path / "figures.md").read_text()
    assert "| h3 | 1:01 | 0.12 | 0.12 | 0.12 | 0.12 |" in page
    assert page.count("## Rolling upgrade") == 1


def test_failover_results_are_published_with_their_goal(tmp_path: Path) -> None:
    result = {"date": "2026-12-24", "machine": {"processors": "2"}, "versions": {}, "token_s": 1.5}
    rows = {
        "fences": result | {"sure_s": 4.0, "ours_s": [7.0, 8.5, 6.0], "stock_s": [14.0, 28.0]},
        "a witness": result | {"sure_s": 7.0, "ours_s": [11.6], "stock_s": []},
    }
    (tmp_path / failover.FILE).write_text(json.dumps(rows))
    done = CliRunner().invoke(figures, [str(tmp_path), "--into", str(tmp_path)], catch_exceptions=False)
    assert done.exit_code == 0
    page = (tmp_path / "figures.md").read_text()
    assert "| fences | 7.0 | 8.5 | 4.0 | 8.5 | yes | 3 |" in page
    assert "| stock OVN, fences | 21.0 | 28.0 | - | - | - | 2 |" in page
    assert "| a witness | 11.6 | 11.6 | 7.0 | 11.5 | no | 1 |" in page
