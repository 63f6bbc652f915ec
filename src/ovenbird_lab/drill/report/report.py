"""Writes a run folder: the record, the verdict, the daemons' logs during the run, and the HTML report.

The record is written first and read back immediately. If anything was lost, an error is raised and no report is
written. This module must not write outside the run folder; the evaluation rules are in `drill.judge`.
"""

import json
import re
from collections.abc import Iterable, Iterator, Mapping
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
from ovenbird_lab.drill.report.runs import Run
from ovenbird_lab.drill.results.judged import Judged, judged
from ovenbird_lab.lab.lab import Lab

MAX_BYTES = 2_000_000
"""Maximum size of one log in a run folder. A longer log keeps half of this from its start and half from its end."""
MARGIN_NS = 1_000_000_000
_TIME = re.compile(r'(?:^|"at": ")(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:\d\d))')


def at_ns(line: str) -> int | None:
    """Return the timestamp of a line in Unix nanoseconds, or None if it has none."""
    found = _TIME.search(line[:80])
    if found is None:
        return None
    try:
        return round(datetime.fromisoformat(found[1]).timestamp() * 1000) * 1_000_000
    except ValueError:
        return None


def during(lines: Iterable[str], start_ns: int, end_ns: int) -> Iterator[str]:
    """Yield the lines of a period, with a margin of one second on each side."""
    inside = True
    for line in lines:
        time_ns = at_ns(line)
        if time_ns is not None:
            inside = start_ns - MARGIN_NS <= time_ns <= end_ns + MARGIN_NS
        if inside:
            yield line


def capped(text: str, most: int = MAX_BYTES) -> str:
    """Return the text, or if it is too long, its start and end with a note between them."""
    if len(text) <= most:
        return text
    head, tail = text[: most // 2].rpartition("\n")[0], text[-(most // 2) :].partition("\n")[2]
    return f"{head}\n[... {len(text) - len(head) - len(tail)} characters omitted ...]\n{tail}"


def excerpt(log: Path, start_ns: int, end_ns: int) -> str:
    """Return the part of a log that covers a period, or an error note if the log cannot be read.

    Two formats are supported: Open vSwitch's `2026-01-31T09:30:00.123Z|...` and the agent's JSON lines with `"at"`. A
    line without a timestamp, as in a traceback, belongs to the preceding line. A log in another format, such as
    Pacemaker's, is not limited to the period. Any omission from the middle of a log is marked in place.
    """
    try:
        with log.open(errors="replace") as lines:
            return capped("".join(during(lines, start_ns, end_ns)))
    except OSError as error:
        return f"[this log could not be read: {error}]\n"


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
