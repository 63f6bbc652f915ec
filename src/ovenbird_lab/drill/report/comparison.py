"""Ovenbird beside stock OVN, from one series in one lab: the first table of docs/figures.md.

A series replaces the previous one as a whole, so that its columns never come from different machines or days.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from ovenbird.model.errors import UserError
from ovenbird_lab.drill.record.record import Meta
from ovenbird_lab.drill.report.figures import BASELINE, OURS, cell, line, number, summary, where
from ovenbird_lab.drill.report.goals import runs as counted
from ovenbird_lab.drill.results.judged import Judged

KEY = "comparison"
SAME_TIMERS = "same_timers"
COLUMNS = {OURS: "Ovenbird's defaults", SAME_TIMERS: "stock OVN, same BFD timers", BASELINE: "stock OVN's defaults"}
HEADS = ("Drill", "Setup", "Median", "Best", "Worst", "TCP median", "Return median", "Noise", "Runs")
NO_FAILOVER = "no failover"
INTRODUCTION = """\
Measured by `scripts/compare-stock` in one lab, with the three setups taking turns. *Stock OVN* is that lab with
Ovenbird's agents and controllers stopped, and BFD either at Ovenbird's default timers or at those of Open vSwitch
(1000 ms x 3). Each figure is the largest gap, in milliseconds, between two delivered packets of any ICMP or UDP stream;
it includes the spacing of the packets, 5 to 40 ms depending on the machine's load. *No failover*: in every run the
outage lasted until the drill repaired the fault. *Return* is the largest gap while the gateway returns to service; it
is not measured for stock OVN. *Noise* is the largest gap before the fault, in the worst run. Invalid runs are
counted and give no figure."""


def measured(runs: Sequence[tuple[Meta, Judged]]) -> dict[str, Any]:
    """Return drill -> column -> figures. Raises `UserError` unless one lab measured every column of every drill."""
    groups: dict[str, dict[str, list[tuple[Meta, Judged]]]] = {}
    for meta, run in runs:
        column = SAME_TIMERS if meta.same_timers else BASELINE if meta.baseline else OURS
        groups.setdefault(run.drill, {}).setdefault(column, []).append((meta, run))
    labs = sorted({meta.lab for meta, _run in runs})
    missing = [f"{drill} ({COLUMNS[column]})" for drill in groups for column in COLUMNS if column not in groups[drill]]
    if len(labs) != 1 or missing:
        raise UserError(
            "a comparison needs all three setups of each drill, from one lab",
            code="unlike_runs",
            evidence=f"labs: {', '.join(labs) or 'none'}; missing: {', '.join(missing) or 'nothing'}",
            hint="`scripts/compare-stock` measures such a series",
        )
    return {drill: {column: _column(group[column]) for column in COLUMNS} for drill, group in sorted(groups.items())}


def _column(group: Sequence[tuple[Meta, Judged]]) -> dict[str, Any]:
    outages = [(meta, run.verdict.measurements.path_outage_ms) for meta, run in group]
    lasted = [_lasted_until_healed(meta, outage_ms) for meta, outage_ms in outages if outage_ms is not None]
    return {**summary(group), "fails_over": not (lasted and all(lasted))}


def _lasted_until_healed(meta: Meta, outage_ms: float) -> bool:
    held_ms = [(window.healed_ns - window.injected_ns) / 1e6 for window in meta.windows if window.healed_ns]
    return bool(held_ms) and outage_ms >= 0.95 * min(held_ms)  # healing takes effect before it is recorded


def markdown(figures: Mapping[str, Any]) -> str:
    """Return that part of the page, from the content of figures.json; "" without a series."""
    series = figures.get(KEY)
    if not series:
        return ""
    sides = [(drill, column, columns[column]) for drill, columns in series.items() for column in COLUMNS]
    detections = {
        column: sorted({ms for _, each, side in sides if each == column for ms in side["detect_limits_ms"] if ms})
        for column in COLUMNS
    }
    timers = "; ".join(f"{COLUMNS[key]}: {', '.join(map(number, ms)) or '-'} ms" for key, ms in detections.items())
    lines = [
        "## Ovenbird and stock OVN in one lab",
        "",
        INTRODUCTION,
        "",
        line(HEADS),
        line(["---" if at < 2 else "---:" for at in range(len(HEADS))]),
        *(line(_row(*each)) for each in sides),
        "",
        f"- BFD detection time in force: {timers}",
        *(f"- {place}" for place in dict.fromkeys(where(side) for _, _, side in sides)),
    ]
    return "\n".join(lines) + "\n"


def _row(drill: str, column: str, side: Mapping[str, Any]) -> list[str]:
    outages = [cell(side, "path_outage_ms", part) for part in ("p50", "best", "worst")]
    outages.append(cell(side, "tcp_outage_ms", "p50"))
    return [
        f"`{drill}`",
        COLUMNS[column],
        *(outages if side["fails_over"] else [NO_FAILOVER, "-", "-", "-"]),
        cell(side, "path_return_ms", "p50"),
        cell(side, "noise_ms", "worst"),
        counted(side),
    ]
