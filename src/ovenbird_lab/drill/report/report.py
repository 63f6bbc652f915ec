"""Writes a run folder: the record, the verdict, the daemons' logs during the run, and the HTML report.

The record is written first and read back immediately. If anything was lost, an error is raised and no report is
written. This module must not write outside the run folder; the evaluation rules are in `drill.judge`.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from ovenbird import __version__
from ovenbird.model.errors import Bug, UserError
from ovenbird_lab.drill.catalogue.script import Drill
from ovenbird_lab.drill.judge.judge import Verdict, judge
from ovenbird_lab.drill.record import record
from ovenbird_lab.drill.record.files import write
from ovenbird_lab.drill.record.integrity import differences, totals
from ovenbird_lab.drill.record.record import Meta, RunRecord
from ovenbird_lab.drill.report import environment, report_html, runs
from ovenbird_lab.drill.report.log_excerpt import excerpt
from ovenbird_lab.drill.report.runs import Run
from ovenbird_lab.drill.results.judged import Judged, judged
from ovenbird_lab.lab.lab import Lab

NS_PER_S = 1_000_000_000


def folder_name(meta: Meta) -> str:
    """Return the name of a run folder: `DRILL-UTCTIME-SEED`, with `-baseline` or `-live` after DRILL if it applies."""
    when = datetime.fromtimestamp(meta.started_ns // NS_PER_S, UTC).strftime("%Y%m%dT%H%M%SZ")
    kind = "-baseline" if meta.baseline else "-live" if meta.live else ""
    return f"{meta.drill}{kind}-{when}-{meta.seed}"


def lab_logs(lab: Lab) -> dict[str, Path]:
    """Return all daemon logs of a lab by "NODE/DAEMON", including those of nodes that are off."""
    return {f"{name}/{daemon}": path for name, node in lab.nodes.items() for daemon, path in node.logs().items()}


def write_report(
    folder: Path, run: RunRecord, drill: Drill, verdict: Verdict, *, logs: Mapping[str, Path] | None = None
) -> Judged:
    """Write a complete run folder and return the verdict with its rules.

    `logs` maps "NODE/DAEMON" to a log file (see `lab_logs`). Version and machine information is added if the record
    lacks it. Raises `Bug` if the written files differ from the record.
    """
    meta, drill = run.meta, drill.for_record(run)
    meta = replace(
        meta,
        versions=dict(meta.versions or environment.versions()),
        machine=dict(meta.machine or environment.machine()),
    )
    run = replace(run, meta=meta)
    recorded = totals(run)
    record.save(run, folder)
    write(folder / runs.TOTALS, json.dumps(recorded, indent=1) + "\n")
    wrong = differences(recorded, totals(record.load(folder)))
    if wrong:
        raise Bug("the saved run differs from what was recorded", subject=str(folder), evidence="; ".join(wrong))
    for name, log in sorted((logs or {}).items()):
        write(folder / "logs" / f"{name}.log", excerpt(log, meta.started_ns, meta.ended_ns))
    result = judged(run, drill, verdict, checker=__version__)
    _write_verdict_and_page(folder, run, result)
    return result


def render(folder: Path) -> Run:
    """Regenerate a run's HTML report from its files and stored verdict. Raises as `runs.open_record`."""
    run, verdict = runs.open_record(folder), runs.open_verdict(folder)
    write(folder / runs.PAGE, report_html.page(run, verdict))
    return Run(folder=folder, meta=run.meta, judged=verdict)


def rejudge(folder: Path, drill: Drill) -> tuple[Judged | None, Judged]:
    """Re-evaluate a run with the current rules, rewrite its verdict and report, and return the old and new verdicts.

    The old verdict is None if it could not be read. Raises as `runs.open_record`.
    """
    run = runs.open_record(folder)
    drill = drill.for_record(run)
    try:
        before = runs.open_verdict(folder)
    except UserError:
        before = None
    after = judged(run, drill, judge(run, drill.expect), checker=__version__)
    _write_verdict_and_page(folder, run, after)
    return before, after


def _write_verdict_and_page(folder: Path, run: RunRecord, result: Judged) -> None:
    write(folder / runs.VERDICT, json.dumps(result.to_json(), indent=1) + "\n")
    write(folder / runs.PAGE, report_html.page(run, result))
