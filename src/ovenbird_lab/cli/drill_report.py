"""`ovenbird drill report|compare|rejudge|figures`: commands that read finished runs and need no lab."""

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import click

from ovenbird.cli.shell.output import emit, output_option, table
from ovenbird.model.errors import UserError
lazy from ovenbird_lab.drill.benchmarks import comparison, failover, kernel, upgrade
lazy from ovenbird_lab.drill.benchmarks import figures as published
lazy from ovenbird_lab.drill.benchmarks import goals as goals_report
lazy from ovenbird_lab.drill.catalogue.all import BY_NAME, DRILLS, select_drills
lazy from ovenbird_lab.drill.catalogue.gateways import FORWARDING, GATEWAYS
lazy from ovenbird_lab.drill.catalogue.many_routers import MANY
lazy from ovenbird_lab.drill.record.record import Meta
lazy from ovenbird_lab.drill.report import runs
lazy from ovenbird_lab.drill.report.report import rejudge as rejudge_run
lazy from ovenbird_lab.drill.report.report import render
lazy from ovenbird_lab.drill.report.runs import PAGE, Run
lazy from ovenbird_lab.drill.results.compare import compare as compared
lazy from ovenbird_lab.drill.results.judged import Judged
lazy from ovenbird_lab.drill.results.repeats import repeats

EXIT = {"pass": 0, "fail": 1, "invalid": 6}
FIGURES = (
    ("outage_ms", "traffic outage"),
    ("path_outage_ms", "ICMP and UDP outage"),
    ("lost_ms", "ICMP and UDP loss"),
    ("tcp_outage_ms", "TCP stall"),
    ("write_outage_ms", "API write outage"),
    ("nb_outage_ms", "NB commit outage"),
    ("return_outage_ms", "outage on return"),
    ("path_return_ms", "ICMP and UDP outage on return"),
    ("lost_return_ms", "ICMP and UDP loss on return"),
    ("settled_ms", "router has left after"),
    ("back_in_service_ms", "time to return to service"),
    ("noise_ms", "noise before the fault"),
)
_FOLDER = click.Path(exists=True, file_okay=False, path_type=Path)


@click.command(epilog="Example: ovenbird drill report reports/noop-20260131T093000Z-7")
@click.argument("folder", type=_FOLDER)
@output_option
def report(folder: Path, output: str) -> None:
    """Show the result of a run and regenerate its HTML report.

    FOLDER is the folder of one run, or a folder with several runs, whose measurements are then summarized.
    """
    found = [render(path) for path in runs.find(folder)]
    if len(found) == 1:
        data = {**_summary(found[0]), **found[0].judged.to_json()}
        emit(data, output, lambda: _one(found[0]))
        return
    emit(several(found), output, lambda: several_text(found))


@click.command(epilog="Example: ovenbird drill compare reports/before reports/after")
@click.argument("before", type=_FOLDER)
@click.argument("after", type=_FOLDER)
@output_option
def compare(before: Path, after: Path, output: str) -> None:
    """Compare two runs, or two folders of repeated runs.

    Differences smaller than the machine's noise are marked as such. Folders with several drills are compared drill by
    drill.
    """
    sides = [_by_drill(runs.open_all(folder)) for folder in (before, after)]
    if all(len(side) == 1 for side in sides):
        result = compared(*(next(iter(side.values())) for side in sides)).to_json()
        emit(result, output, lambda: _comparison(result))
        return
    both = [name for name in sides[0] if name in sides[1]]
    data: dict[str, Any] = {
        "drills": {name: compared(sides[0][name], sides[1][name]).to_json() for name in both},
        "only_before": [name for name in sides[0] if name not in both],
        "only_after": [name for name in sides[1] if name not in both],
    }
    emit(data, output, lambda: _comparisons(data))


@click.command(
    epilog="""\b
Exit codes, by the current rules: 0 pass (or failed as expected), 1 fail, 6 invalid.
Example: ovenbird drill rejudge reports/noop-20260131T093000Z-7
"""
)
@click.argument("folder", type=_FOLDER)
@output_option
def rejudge(folder: Path, output: str) -> None:
    """Evaluate a finished run again with the current rules.

    Shows what changed, and rewrites the run's verdict and HTML report. The recorded data is not modified.
    """
    name = runs.open_record(folder).meta.drill
    if name not in BY_NAME:
        raise UserError(f"the current catalogue has no drill {name}", code="no_drill", hint="see `ovenbird drill list`")
    before, after = rejudge_run(folder, BY_NAME[name])
    data: dict[str, Any] = {"before": before.outcome.value if before else None, "after": after.outcome.value}
    data["reasons"] = list(after.verdict.reasons)
    if before:
        changes = compared([before], [after]).to_json()
        moved = [one for one in changes["figures"] if one["before"] != one["after"]]
        data |= {"appeared": changes["appeared"], "gone": changes["gone"], "figures": moved}
    emit(data, output, lambda: _rejudged(data))
    click.get_current_context().exit(0 if after.is_expected else EXIT[after.outcome.value])


@click.command(epilog="Example: ovenbird drill figures reports --into docs")
@click.argument("folders", metavar="FOLDER...", nargs=-1, required=True, type=_FOLDER)
@click.option(
    "--into",
    type=_FOLDER,
    default=Path("docs"),
    show_default=True,
    help="Directory of figures.json and the generated page.",
)
@click.option(
    "--comparison",
    "is_series",
    is_flag=True,
    help="The runs are one series of scripts/compare-stock: replace only the comparison with stock OVN.",
)
@click.option(
    "--kernel-comparison",
    "is_kernel_series",
    is_flag=True,
    help="The same for scripts/compare-stock --kernel, whose series has its own table.",
)
@output_option
def figures(folders: tuple[Path, ...], into: Path, is_series: bool, is_kernel_series: bool, output: str) -> None:
    """Update the benchmarks page from finished runs.

    Writes figures.json, and the page figures.md next to it (reference/benchmarks.md if the directory has a reference
    subdirectory, as docs/ does). Only the rows of the drills in these runs are replaced.
    """
    # Runs on live clusters are not published: they are not comparable with runs in labs.
    of_machines = [folder / file for folder in folders for file in (upgrade.FILE, failover.FILE)]
    of_machines = [file for file in of_machines if file.exists()]
    of_drills = [folder for folder in folders if folder not in {file.parent for file in of_machines}]
    found = [run for folder in of_drills for run in runs.open_all(folder) if not run.meta.live]
    pairs = [(run.meta, run.judged) for run in found]
    if is_series or is_kernel_series:
        table_key = comparison.KERNEL_KEY if is_kernel_series else comparison.KEY
        new = {"drills": {}, table_key: comparison.measured(pairs, table_key)}
    else:
        table_key, new = "drills", published.measured(pairs)
    for file in of_machines:
        new[file.stem] = json.loads(file.read_text())
    page, merged = publish(new, into)
    data = {"page": str(page), "measured": sorted(new[table_key]), "rows": len(merged[table_key])}
    emit(data, output, lambda: f"{page}: {len(new[table_key])} of {data['rows']} rows measured by {len(found)} runs")


def publish(new: Mapping[str, Any], into: Path) -> tuple[Path, dict[str, Any]]:
    """Merge new results into figures.json and regenerate the page; return its path and the merged results."""
    source = into / "figures.json"
    try:
        existing = json.loads(source.read_text()) if source.exists() else {}
    except ValueError as error:
        raise UserError(f"{source} is not valid JSON: {error}", code="bad_figures", subject=str(source)) from error
    merged = published.merge(existing, new)
    source.write_text(json.dumps(merged, indent=1) + "\n")
    page = into / "reference" / "benchmarks.md" if (into / "reference").is_dir() else into / "figures.md"
    data_plane = (*GATEWAYS, *FORWARDING, *MANY)
    drills = published.markdown(
        merged,
        data_plane=[drill.name for drill in data_plane],
        control_plane=[drill.name for drill in DRILLS if drill not in data_plane],
        compared=merged.get(comparison.KEY, ()),
    )
    others = (part.markdown(merged) for part in (goals_report, kernel, upgrade, failover))
    parts = (published.TITLE, comparison.markdown(merged), drills, *others, published.OTHER_MEASUREMENTS)
    page.write_text("\n".join(part for part in parts if part))
    return page, merged


@click.command(epilog="Example: ovenbird drill goals reports/gateway-figures --todo --repeat 20 --stock 5")
@click.argument("folder", type=click.Path(file_okay=False, path_type=Path))
@click.option("--todo", is_flag=True, help="List the missing runs, one drill per line, instead of writing the page.")
@click.option(
    "--repeat",
    type=click.IntRange(1),
    default=20,
    show_default=True,
    help="Number of valid runs wanted for each drill.",
)
@click.option("--stock", type=click.IntRange(0), default=5, show_default=True, help="The same for stock OVN.")
@click.option(
    "--into",
    type=_FOLDER,
    default=Path("docs"),
    show_default=True,
    help="Directory of figures.json and the generated page.",
)
@output_option
def goals(folder: Path, todo: bool, repeat: int, stock: int, into: Path, output: str) -> None:
    """Compare gateway drill results with their goals.

    FOLDER holds the runs. With --todo it may be empty, and each line has the form LAB DRILL ours|stock RUNS SECONDS.
    """
    found = runs.open_summaries(folder)
    if found and not todo:
        found = runs.open_all(folder)
    measured = published.measured([(run.meta, run.judged) for run in found])
    if todo:
        drills = select_drills(list(dict.fromkeys(goal.drill for goal in goals_report.GOALS)))
        lines = [
            {
                "lab": f"{one.drill.needs.centrals}-{one.drill.needs.gateways}-{one.drill.needs.computes}",
                "drill": one.drill.name,
                "side": "stock" if one.baseline else "ours",
                "runs": one.runs,
                "expected_s": round(one.expected_s),
            }
            for one in goals_report.todo(measured, drills, repeat=repeat, stock=stock)
        ]
        emit({"todo": lines}, output, lambda: "\n".join(" ".join(map(str, one.values())) for one in lines))
        return
    page, _ = publish(measured, into)
    emit({"page": str(page), "runs": len(found)}, output, lambda: f"{page}: {len(found)} runs")


def _by_drill(found: Sequence[Run]) -> dict[str, list[Judged]]:
    """Group verdicts by drill; runs of stock OVN form their own groups."""
    groups: dict[str, list[Judged]] = {}
    for run in found:
        groups.setdefault(_title(run), []).append(run.judged)
    return groups


def _title(run: Run) -> str:
    side = " (baseline, same timers)" if run.meta.same_timers else " (baseline)" if run.meta.baseline else ""
    return f"{run.judged.drill}{side}"


def _summary(run: Run) -> dict[str, Any]:
    meta: Meta = run.meta
    return {"seed": meta.seed, "baseline": meta.baseline, "folder": str(run.folder), "page": str(run.folder / PAGE)}


def _one(run: Run) -> str:
    judged: Judged = run.judged
    data = judged.to_json()
    limits = {
        "outage_ms": judged.packet_limit_ms,
        "write_outage_ms": judged.write_limit_ms,
        "nb_outage_ms": judged.nb_limit_ms,
        "return_outage_ms": judged.return_limit_ms,
    }
    lines = [f"{judged.drill}: {judged.outcome.value.upper()}  (seed {run.meta.seed})"]
    lines += [f"  {reason}" for reason in judged.verdict.reasons]
    if judged.is_expected:
        lines.append(f"  known limitation: {judged.expected_failure}")
    rows = [[noun, _ms(data[key]), _ms(limits.get(key))] for key, noun in FIGURES]
    lines += ["", table(["measurement", "value", "limit"], rows)]
    states = [one.state for one in judged.invariants]
    counted = ", ".join(f"{states.count(state)} {state}" for state in dict.fromkeys(states))
    lines += ["", f"invariants: {counted or 'none checked'}", f"page: {_summary(run)['page']}"]
    return "\n".join(lines)


def several(found: Sequence[Run]) -> dict[str, Any]:
    """Return the measurements of several runs by drill, and the location of each run."""
    groups: dict[str, list[Run]] = {}
    for run in found:
        groups.setdefault(_title(run), []).append(run)
    return {
        "drills": {name: repeats([run.judged.verdict for run in group]).to_json() for name, group in groups.items()},
        "runs": [{**_summary(run), "drill": run.judged.drill, "outcome": run.judged.outcome.value} for run in found],
    }


def several_text(found: Sequence[Run]) -> str:
    """Format the result of `several` as a table."""
    data = several(found)
    rows = []
    for name, one in data["drills"].items():
        counted = ", ".join(f"{count} {word}" for word, count in one["outcomes"].items() if count)
        sides = (one["outage_ms"], one["path_outage_ms"], one["write_outage_ms"])
        cells = [_ms((side or {}).get(part)) for side in sides for part in ("p50", "p95", "worst")]
        rows.append([name, counted, *cells, _ms((one["noise_ms"] or {}).get("worst"))])
    parts = ("p95", "worst")
    heads = ["drill", "runs", "outage p50", *parts, "icmp, udp p50", *parts, "writes p50", *parts, "noise"]
    pages = [f"  {run['outcome']:<8}{run['page']}" for run in data["runs"]]
    return "\n".join([table(heads, rows), "", *pages])


def _comparison(data: dict[str, Any]) -> str:
    outcomes = [", ".join(f"{count} {word}" for word, count in side.items() if count) for side in data["outcomes"]]
    rows = [["outcome", *outcomes, "", ""]]
    rows += [
        [
            one["figure"].replace("_ms", "").replace("_", " "),
            _ms(one["before"]),
            _ms(one["after"]),
            "" if one["ratio"] is None else f"{one['ratio']:.2f}",
            "within the noise" if one["within_noise"] else "",
        ]
        for one in data["figures"]
    ]
    lines = [table(["", "before", "after", "ratio", "note"], rows)]
    for key, noun in (("appeared", "new"), ("gone", "resolved")):
        lines += ["", *(f"{noun}: {what}" for what in data[key])] if data[key] else []
    if data["drills"][0] != data["drills"][1]:
        lines += ["", f"different drills: {data['drills'][0]} and {data['drills'][1]}"]
    return "\n".join(lines)


def _comparisons(data: dict[str, Any]) -> str:
    parts = [f"{name}\n{_comparison(one)}" for name, one in data["drills"].items()]
    parts += [f"only before: {', '.join(data['only_before'])}"] if data["only_before"] else []
    parts += [f"only after: {', '.join(data['only_after'])}"] if data["only_after"] else []
    return "\n\n".join(parts)


def _rejudged(data: dict[str, Any]) -> str:
    before, after = data["before"] or "unreadable", data["after"]
    lines = [f"{before.upper()} -> {after.upper()}" if before != after else f"{after.upper()}, unchanged"]
    lines += [f"  {reason}" for reason in data["reasons"]]
    lines += [f"new: {what}" for what in data.get("appeared", [])]
    lines += [f"resolved: {what}" for what in data.get("gone", [])]
    lines += [f"{one['figure']}: {_ms(one['before'])} -> {_ms(one['after'])}" for one in data.get("figures", [])]
    return "\n".join(lines)


def _ms(value: float | None) -> str:
    return "" if value is None else f"{value:.0f} ms"
