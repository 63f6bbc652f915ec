"""Compares Ovenbird with stock OVN in one lab: the first tables of the benchmarks page.

There is one series of this host and one of the emulated machine. A new series replaces the previous one as a whole, so
that its columns never come from different machines or days.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from ovenbird.model.errors import UserError
from ovenbird_lab.drill.benchmarks.figures import BASELINE, OURS, runs_cell, summary
from ovenbird_lab.drill.benchmarks.tables import cell, environments, number, range_cell, section, table
from ovenbird_lab.drill.record.record import Meta
from ovenbird_lab.drill.results.judged import Judged

KEY, KERNEL_KEY = "comparison", "kernel_comparison"
SAME_TIMERS = "same_timers"
COLUMNS = {OURS: "Ovenbird's defaults", SAME_TIMERS: "stock OVN, same BFD timers", BASELINE: "stock OVN's defaults"}
HEADS = ("Drill", "Setup", "Median", "Range", "TCP", "Return", "Runs")
NO_FAILOVER = "no failover"
INTRODUCTION = """\
Measured by `scripts/compare-stock` in one lab, alternating between the three setups. **Stock OVN** is that lab with
Ovenbird's agents stopped, and with BFD either at Ovenbird's default timers or at those of Open vSwitch. **No
failover** means that in every run the outage lasted until the drill repaired the fault. TCP and Return are medians;
Return is not measured for stock OVN."""
KERNEL_INTRODUCTION = """\
Measured by `scripts/compare-stock --kernel` with three of these drills, in a four-node lab in an [emulated
machine](../testing.md#kernel-datapath) with Debian's kernel. Its clock counts instructions, so load on the host does
not affect the results. An outage still varies with the moment of the fault, by up to the interval of the probes that
detect it. Each run takes minutes there, so stock OVN runs only with Ovenbird's BFD timers."""
SECTIONS = {
    KEY: ("Ovenbird compared with stock OVN", INTRODUCTION),
    KERNEL_KEY: ("The comparison on the kernel datapath", KERNEL_INTRODUCTION),
}


def measured(runs: Sequence[tuple[Meta, Judged]], key: str = KEY) -> dict[str, Any]:
    """Return drill -> column -> figures. Raises `UserError` unless one lab measured every column of every drill."""
    groups: dict[str, dict[str, list[tuple[Meta, Judged]]]] = {}
    for meta, run in runs:
        column = SAME_TIMERS if meta.same_timers else BASELINE if meta.baseline else OURS
        groups.setdefault(run.drill, {}).setdefault(column, []).append((meta, run))
    labs = sorted({meta.lab for meta, _run in runs})
    columns = (OURS, SAME_TIMERS) if key == KERNEL_KEY else tuple(COLUMNS)
    missing = [f"{drill} ({COLUMNS[column]})" for drill in groups for column in columns if column not in groups[drill]]
    if len(labs) != 1 or missing:
        raise UserError(
            "a comparison needs every setup of each drill, from one lab",
            code="unlike_runs",
            evidence=f"labs: {', '.join(labs) or 'none'}; missing: {', '.join(missing) or 'nothing'}",
            hint="`scripts/compare-stock` measures such a series",
        )
    return {drill: {column: _column(group[column]) for column in columns} for drill, group in sorted(groups.items())}


def _column(group: Sequence[tuple[Meta, Judged]]) -> dict[str, Any]:
    outages = [(meta, run.verdict.measurements.path_outage_ms) for meta, run in group]
    lasted = [_lasted_until_healed(meta, outage_ms) for meta, outage_ms in outages if outage_ms is not None]
    return {**summary(group), "fails_over": not (lasted and all(lasted))}


def _lasted_until_healed(meta: Meta, outage_ms: float) -> bool:
    held_ms = [(window.healed_ns - window.injected_ns) / 1e6 for window in meta.windows if window.healed_ns]
    return bool(held_ms) and outage_ms >= 0.95 * min(held_ms)  # healing takes effect before it is recorded


def markdown(figures: Mapping[str, Any]) -> str:
    """Return one section of the benchmarks page for each series."""
    return "\n".join(_section(figures[key], *texts) for key, texts in SECTIONS.items() if figures.get(key))


def _section(series: Mapping[str, Any], title: str, introduction: str) -> str:
    sides = [(drill, column, side) for drill, columns in series.items() for column, side in columns.items()]
    detections = {
        column: sorted({ms for _, each, side in sides if each == column for ms in side["detect_limits_ms"] if ms})
        for _, column, _ in sides
    }
    timers = "; ".join(f"{', '.join(map(number, ms)) or '-'} ms with {COLUMNS[key]}" for key, ms in detections.items())
    return section(
        title,
        introduction,
        table(HEADS, (_row(*each) for each in sides), text_columns=2),
        f"- BFD detection time: {timers}.\n{environments(side for _, _, side in sides)}",
    )


def _row(drill: str, column: str, side: Mapping[str, Any]) -> list[str]:
    path = "path_outage_ms"
    outages = [cell(side, path, "p50"), range_cell(side, path), cell(side, "tcp_outage_ms", "p50")]
    return [
        f"`{drill}`",
        COLUMNS[column],
        *(outages if side["fails_over"] else [NO_FAILOVER, "-", "-"]),
        cell(side, "path_return_ms", "p50"),
        runs_cell(side),
    ]
