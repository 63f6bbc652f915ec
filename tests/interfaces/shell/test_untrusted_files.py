"""Files that other users plant in a directory are never executed or followed, and only root can write our files."""

import subprocess
import sys

from tests.core.run_records import DRILL, record

from ovenbird_lab.drill.judge.judge import judge
from ovenbird_lab.drill.live import guard
from ovenbird_lab.drill.report import report

PLANTED = "open({!r}, 'w').close()\n"


def test_live_drill_imports_no_python_from_the_working_directory(tmp_path, monkeypatch):
    ran = tmp_path / "ran"
    for name in ("json.py", "click.py", "select.py", "ovenbird.py"):
        (tmp_path / name).write_text(PLANTED.format(str(ran)))
    monkeypatch.chdir(tmp_path)
    process = guard.start([tmp_path / "none.sock"], 30.0)
    process.communicate(timeout=90)
    assert process.returncode == 0
    assert not ran.exists()


def test_report_replaces_symlinks_without_following_them(tmp_path):
    other = tmp_path / "other"
    other.write_text("theirs")
    run, folder = record(), tmp_path / "run"
    (folder / "streams").mkdir(parents=True)
    names = ("index.html", "run.json", "timeline.jsonl", "verdict.json", "totals.json", "streams/snat.json")
    for name in names:
        (folder / name).symlink_to(other)
    report.write_report(folder, run, DRILL, judge(run, DRILL.expect))
    (folder / "index.html").unlink()
    (folder / "index.html").symlink_to(other)
    report.render(folder)
    assert other.read_text() == "theirs"
    assert "<html" in (folder / "index.html").read_text()
    assert not [path for path in folder.rglob(".*")]


def test_agent_umask_denies_write_access_to_others(tmp_path):
    code = """
import os, sys
os.umask(int(sys.argv[1], 8))
from ovenbird.cli.main import run
run(["agent", "--cluster", "/nowhere/cluster.yaml"])
print(oct(os.umask(0)))
"""
    masks = {
        given: subprocess.run(
            [sys.executable, "-c", code, given], capture_output=True, text=True, timeout=60, check=True
        )
        for given in ("000", "002", "077")
    }
    assert {given: done.stdout.strip() for given, done in masks.items()} == {
        "000": "0o22",
        "002": "0o22",
        "077": "0o77",
    }
