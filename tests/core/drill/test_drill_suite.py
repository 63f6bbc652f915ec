"""A suite of drills: retries, run counting and the time budget."""

import asyncio
from collections.abc import Iterator, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from tests.core.run_records import record

from ovenbird.model.errors import OvenbirdError, Timeout
from ovenbird_lab.drill.catalogue.all import BY_NAME
from ovenbird_lab.drill.catalogue.script import Drill
from ovenbird_lab.drill.record.record import RunRecord
from ovenbird_lab.drill.run import suite as suites
from ovenbird_lab.drill.run.suite import Suite

CRASH, NOOP = BY_NAME["gateway-crash"], BY_NAME["noop"]


class RecordingListener:
    """Records the progress that it receives."""

    def __init__(self) -> None:
        self.numbers: list[tuple[int, int]] = []
        self.outcomes: list[str] = []

    def run_started(self, _drill: Drill, *, number: int, of: int) -> None:
        self.numbers.append((number, of))

    def step(self, _what: str) -> None:
        """Ignore the message."""

    def run_finished(self, _drill: Drill, outcome: str, _reasons: Sequence[str]) -> None:
        self.outcomes.append(outcome.split(" after", maxsplit=1)[0])


class Setup:
    """A fake testbed. These tests cover only what happens after a run has produced its record."""

    def __init__(self, *_: Any, **__: Any) -> None:
        return None

    async def close(self) -> list[str]:
        return []


def series(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, made: Sequence[RunRecord | OvenbirdError], **how: Any
) -> Suite:
    """Return a suite whose runs produce these records and errors in order."""
    coming: Iterator[RunRecord | OvenbirdError] = iter(made)

    async def run(*_: Any, **__: Any) -> RunRecord:
        given = next(coming)
        if isinstance(given, OvenbirdError):
            raise given
        return given

    monkeypatch.setattr(suites.runner, "run", run)
    monkeypatch.setattr(suites, "Setup", Setup)
    lab: Any = SimpleNamespace(nodes={})
    return Suite(lab=lab, reports=tmp_path, listener=RecordingListener(), **how)


def outcomes(suite: Suite) -> list[tuple[str, bool]]:
    return [(run.judged.outcome.value, run.superseded) for run in suite.finished()]


def test_invalid_run_is_counted_and_retried(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    runs = [record(seed=1), record(seed=2, verified=False), Timeout("not healthy"), record(seed=3), record(seed=4)]
    suite = series(tmp_path, monkeypatch, runs, repeat=3, retries=2)
    asyncio.run(suite.run([CRASH]))
    assert outcomes(suite) == [("pass", False), ("invalid", True), ("pass", False), ("pass", False)]
    assert [error.message for _drill, error in suite.errors] == ["not healthy"]
    listener = suite.listener
    assert isinstance(listener, RecordingListener)
    assert listener.numbers == [(1, 3), (2, 3), (3, 4), (4, 5), (5, 5)]
    assert listener.outcomes == ["pass", "invalid", "not run", "pass", "pass"]
    assert sorted(path.name.rpartition("-")[2] for path in tmp_path.iterdir()) == ["1", "2", "3", "4"]


def test_retries_are_limited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    runs = [record(seed=seed, verified=False) for seed in range(1, 5)]
    suite = series(tmp_path, monkeypatch, [*runs, record(seed=9)], repeat=2, retries=2)
    asyncio.run(suite.run([CRASH]))
    assert outcomes(suite) == [("invalid", False)] * 4


def test_run_that_would_exceed_the_time_budget_is_skipped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    suite = series(tmp_path, monkeypatch, [record()], within_s=NOOP.expected_s + 1)
    assert CRASH.expected_s > NOOP.expected_s + 1
    asyncio.run(suite.run([CRASH, NOOP]))
    assert [drill.name for drill in suite.skipped] == ["gateway-crash"]
    assert [run.drill.name for run in suite.finished()] == ["noop"]
