"""Runs a series of drills on one lab with a shared testbed, writing each report while the next run is prepared.

An invalid run is counted and retried a limited number of times. A run that cannot start, for example because the
cluster does not become healthy, is reported and does not stop the others. This module must not modify a run record.
"""

import contextlib
import multiprocessing
import os
import signal
import threading
import time
from collections.abc import Sequence
from concurrent.futures import Future, ProcessPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.drill.catalogue.script import Drill
from ovenbird_lab.drill.judge.judge import Outcome, Verdict, judge
from ovenbird_lab.drill.record.record import Meta, RunRecord
from ovenbird_lab.drill.report.report import folder_name, lab_logs, write_report
from ovenbird_lab.drill.results.judged import Judged
from ovenbird_lab.drill.run import runner
from ovenbird_lab.drill.run.setup import Setup
from ovenbird_lab.lab.lab import Lab

REPORT_TIMEOUT_S = 120.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Finished:
    """One completed, evaluated and reported run."""

    drill: Drill
    record: RunRecord
    judged: Judged
    folder: Path
    superseded: bool = False
    """Whether the run was invalid and replaced by a retry."""

    @property
    def meta(self) -> Meta:
        """The run's metadata."""
        return self.record.meta


class ProgressListener(Protocol):
    """Receives the progress of a suite."""

    def run_started(self, drill: Drill, *, number: int, of: int) -> None:
        """Report the start of run `number` of `of`, where both include retries."""

    def step(self, what: str) -> None:
        """Report a step of the current run."""

    def run_finished(self, drill: Drill, outcome: str, reasons: Sequence[str]) -> None:
        """Report the outcome of a run."""


@dataclass(slots=True)
class _Pending:
    drill: Drill
    record: RunRecord
    verdict: Verdict
    folder: Path
    written: Future[Judged]


@dataclass(slots=True)
class Suite:
    """A series of drills on one lab."""

    lab: Lab
    reports: Path
    listener: ProgressListener
    repeat: int = 1
    retries: int = 2
    """How many times each drill may be retried after a run that was invalid or could not start."""
    seed: int | None = None
    baseline: bool = False
    same_timers: bool = False
    """Whether a baseline keeps the cluster's BFD timers."""
    has_groups: bool = False
    """Whether security groups are enabled."""
    within_s: float | None = None
    """Time budget in seconds. A run that would probably exceed it is not started."""
    errors: list[tuple[Drill, OvenbirdError]] = field(default_factory=list)
    """Runs that could not be carried out, with their errors."""
    skipped: list[Drill] = field(default_factory=list)
    """Drills that were skipped because of the time budget."""
    leftovers: list[str] = field(default_factory=list)
    """Resources that remained after the testbed was removed."""
    _pending: list[_Pending] = field(default_factory=list)

    async def run(self, drills: Sequence[Drill]) -> None:
        """Run each drill the requested number of times. Faults and the testbed are cleaned up, even after Ctrl-C."""
        setup = Setup(self.lab, self.listener.step, has_groups=self.has_groups)
        # Use a separate process: rendering takes a second of CPU time, which must not delay the next run's observers.
        writer = ProcessPoolExecutor(1, multiprocessing.get_context("forkserver"), initializer=_init_report_worker)
        began_s, number, total = time.monotonic(), 0, len(drills) * self.repeat
        try:
            for drill in drills:
                wanted, retries_left = self.repeat, self.retries
                while wanted > 0:
                    if self.within_s is not None and time.monotonic() - began_s + drill.expected_s > self.within_s:
                        self.skipped.append(drill)
                        break
                    number += 1
                    self.listener.run_started(drill, number=number, of=total)
                    if await self._run_once(drill, setup, writer) or not retries_left:
                        wanted -= 1
                    else:
                        retries_left -= 1
                        total += 1
        finally:
            try:
                with contextlib.suppress(OvenbirdError):
                    self.leftovers = await setup.close()
            finally:
                writer.shutdown()

    def finished(self) -> list[Finished]:
        """Return all completed runs in order, waiting for reports that are still being written."""
        runs = [
            Finished(
                drill=one.drill,
                record=one.record,
                judged=one.written.result(REPORT_TIMEOUT_S),
                folder=one.folder,
                superseded=self._superseded(one),
            )
            for one in self._pending
        ]
        return runs

    async def _run_once(self, drill: Drill, setup: Setup, writer: ProcessPoolExecutor) -> bool:
        """Run a drill once and return whether the run was valid."""
        began_s = time.monotonic()
        try:
            record = await runner.run(
                self.lab,
                drill,
                seed=self.seed,
                baseline=self.baseline,
                same_timers=self.same_timers,
                progress=self.listener.step,
                setup=setup,
            )
        except OvenbirdError as error:  # the remaining drills must still run
            self.errors.append((drill, error))
            self.listener.run_finished(drill, "not run", [str(error), error.evidence])
            return False
        verdict = judge(record, drill.for_record(record).expect)
        folder = self.reports / folder_name(record.meta)
        written = writer.submit(write_report, folder, record, drill, verdict, logs=lab_logs(self.lab))
        self._pending.append(_Pending(drill, record, verdict, folder, written))
        outcome = f"{verdict.outcome.value} after {time.monotonic() - began_s:.0f} s"
        self.listener.run_finished(drill, outcome, verdict.reasons)
        return verdict.outcome is not Outcome.INVALID

    def _superseded(self, one: _Pending) -> bool:
        if one.verdict.outcome is not Outcome.INVALID:
            return False
        alike = [other.verdict.outcome for other in self._pending if other.drill == one.drill]
        return sum(outcome is not Outcome.INVALID for outcome in alike) >= self.repeat


def _init_report_worker() -> None:
    """Ignore Ctrl-C so that a started report is finished, but exit if the runner is killed."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    threading.Thread(target=_end_with_parent, daemon=True).start()


def _end_with_parent() -> None:
    parent = multiprocessing.parent_process()
    if parent is not None:
        parent.join()
    os._exit(1)
