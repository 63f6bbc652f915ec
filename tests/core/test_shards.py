"""Every test is in exactly one shard, and the runner reports what happened to it."""

import re
import subprocess
import sys
from pathlib import Path

import click
import pytest
from click.testing import CliRunner
from tests import preparation, run_shards, shards
from tests.run_shards import ROOT, Job, Run

SAMPLE = """
import pytest
from tests.measuring import not_measured

def test_good(): pass
def test_disturbed(): not_measured("the machine stalled")
def test_flaky():
    with open("runs", "a") as runs:
        runs.write("x")
    assert open("runs").read() != "x"
"""
SHARING = """
import itertools, pytest
numbers = itertools.count(1)

@pytest.fixture(scope="module")
def cluster(): return next(numbers)
@pytest.fixture(scope="module")
def upgraded(cluster): pass

@pytest.mark.before("upgraded")
def test_first(cluster): assert cluster == 1
def test_shares(cluster, upgraded): assert cluster == 1
@pytest.mark.before("upgraded")
def test_too_late(cluster): assert cluster == 2
@pytest.mark.destructive
def test_destroys(cluster): assert cluster == 2
def test_fails(cluster): assert cluster != 3
def test_after_the_failure(cluster): assert cluster == 4
"""


def test_every_test_is_in_exactly_one_shard() -> None:
    command = [
        sys.executable,
        "-m",
        "pytest",
        "--collect-only",
        "--assert=plain",
        "-q",
        "--shard",
        "unassigned",
        "tests",
    ]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == pytest.ExitCode.NO_TESTS_COLLECTED, f"see tests/shards.py:\n{done.stdout[-3000:]}"
    assert [path for shard in shards.BY_NAME.values() for path in shard.paths if not (ROOT / path).exists()] == []


@pytest.mark.parametrize(
    ("test", "marks", "expected"),
    [
        ("tests/lab/test_new.py::test", (), []),
        ("tests/hosts/test_package.py::test[forky]", (), []),
        ("tests/lab/gateways/test_bgp.py::test", ("quiet",), []),
        ("tests/lab/gateways/test_bgp.py::test", (), ["lab-gateways"]),
        ("tests/lab/gateways/test_bgp.py::test", ("ci",), ["ci-labs"]),
        ("tests/daemons/test_new.py::test", (), ["ci-daemons"]),
        ("tests/daemons/test_new.py::test", ("long",), ["long"]),
    ],
)
def test_file_and_marks_select_the_shard(test: str, marks: tuple[str, ...], expected: list[str]) -> None:
    assert shards.containing(test, set(marks)) == expected


def test_all_unknown_shards_are_named_with_a_suggestion() -> None:
    with pytest.raises(click.UsageError, match=r"(?s)'stedy'; did you mean steady\?.*'x-\*'"):
        run_shards.select(["stedy", "long", "x-*"])


def sample(folder: Path, monkeypatch: pytest.MonkeyPatch, text: str) -> Job:
    monkeypatch.chdir(folder)
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    (folder / "test_sample.py").write_text(text)
    plugins = ("-p", "tests.lifetime", "-p", "no:schemathesis")
    return Job("sample", [sys.executable, "-m", "pytest", *plugins, "--junitxml=reports/tests/sample.xml"])


def test_flaky_test_fails_and_a_disturbed_one_does_not_pass(tmp_path: Path, monkeypatch, capsys) -> None:
    run = Run(parallel=1)
    run.run([sample(tmp_path, monkeypatch, SAMPLE)])
    assert (run.has_failed, run.counts) == (True, {"passed": 1, "failed": 1, "not measured": 1})
    (line,) = capsys.readouterr().out.splitlines()
    assert line.startswith("sample: FAILED at ")
    assert (tmp_path / "runs").read_text() == "x"


def test_module_fixtures_are_made_again_only_when_a_test_cannot_use_them(tmp_path: Path, monkeypatch) -> None:
    job = sample(tmp_path, monkeypatch, SHARING)
    Run(parallel=1).run([job])
    found = {name.partition("::")[2]: outcome for outcome, name, _ in run_shards.outcomes(job.junit)}
    assert found.pop("test_fails") == "failed"
    assert list(found.values()) == ["passed"] * 5


def test_failure_without_a_test_ends_the_run_of_scripts_test(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    run = Run(parallel=2, stops_early=True)
    run.run([Job("slow", ["sleep", "600"]), Job("broken", ["false"]), Job("later", ["touch", "ran"], is_alone=True)])
    assert run.has_failed
    assert not (tmp_path / "ran").exists()


def test_extra_job_runs_beside_the_others_but_not_beside_one_that_must_be_alone(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    waits = ["timeout", "20", "sh", "-c", "until [ -e second ]; do sleep 1; done; touch extra"]
    run = Run(parallel=1)
    run.run(
        [
            Job("alone", ["test", "-e", "extra"], is_alone=True),
            Job("extra", waits, is_extra=True),
            Job("second", ["touch", "second"]),
        ]
    )
    assert not run.has_failed


@pytest.mark.parametrize(("output", "is_skipped"), [("pytest 9", False), ("mount: permission denied", True)])
def test_part_on_debian_13_is_skipped_with_the_reason_if_its_root_cannot_run(
    tmp_path: Path, monkeypatch, capsys, output: str, is_skipped: bool
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("scripts").mkdir()
    Path("scripts/setup").write_text(f"#!/bin/sh\necho {output}; exit {int(is_skipped)}\n")
    Path("scripts/setup").chmod(0o755)
    Path("tests/hosts").mkdir(parents=True)
    for name in ("__init__.py", "hosts/inside.py"):
        Path("tests", name).touch()
    run = Run(parallel=1)
    run.run([run_shards.DEBIAN_13])
    left_out = set(shards.CI) - set(run_shards.runnable(shards.CI))
    assert not run.has_failed
    assert [shard.name for shard in left_out] == ["ci-idle"] * is_skipped
    assert (f"ci-idle: SKIPPED, because Debian 13 cannot run here: {output}" in capsys.readouterr().out) == is_skipped


def test_every_test_on_machines_has_a_preparation() -> None:
    files = {str(path.relative_to(ROOT)) for path in ROOT.glob("tests/hosts/test_*.py")}
    assert files == {file for file in preparation.NEEDS if file.startswith("tests/hosts/")}


def test_only_a_pass_on_the_same_sources_is_skipped(tmp_path: Path, monkeypatch) -> None:
    def left(*options: str) -> str:
        return CliRunner().invoke(run_shards.test_all, ["long", "quiet", *(options or ("--resume", "--list"))]).stdout

    monkeypatch.chdir(tmp_path)
    subprocess.run(["git", "init", "--quiet"], check=True)
    Path(".gitignore").write_text("reports")
    Path("page.md").write_text("Prose.\n```sh\ntrue\n```\n")
    assert left("--status").count("not run") == 2
    Run(parallel=2).run([Job("long", ["true"]), Job("quiet", ["false"])])
    assert [line.split()[:2] for line in left("--status").splitlines()] == [["long", "ok"], ["quiet", "FAILED"]]
    Path("page.md").write_text("Other prose.\n```sh\ntrue\n```\n")
    assert left() == "quiet\n"
    Path("page.md").write_text("Other prose.\n```sh\nfalse\n```\n")
    assert left() == "long\nquiet\n"
    Run(parallel=1).run([Job("long", ["touch", "edited_meanwhile.py"])])
    Path("edited_meanwhile.py").unlink()
    assert left() == "long\nquiet\n"


def test_no_test_file_imports_another() -> None:
    imports = re.compile(r"^from tests\.[\w.]+(\.test_\w+ import| import .*\btest_)", re.M)
    files = (*ROOT.glob("tests/**/*.py"), *ROOT.glob("bench/*.py"))
    assert [file.name for file in files if imports.search(file.read_text())] == [], "move it to a NAME_support.py"
