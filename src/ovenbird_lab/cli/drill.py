"""`ovenbird drill run|heal`, and where the other drill commands hang."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from ovenbird.cli.completion import complete_drills
from ovenbird.cli.output import emit, output_option, say, table
from ovenbird.cli.words import WORD
from ovenbird.model.errors import UserError
from ovenbird.process.pidfd import require_pidfd
from ovenbird_lab.cli.drill_list import describe, list_
from ovenbird_lab.cli.drill_live import heal_live, run_live
from ovenbird_lab.cli.drill_report import compare, figures, goals, rejudge, report
from ovenbird_lab.cli.lab_name import open_lab

if TYPE_CHECKING:
    from ovenbird_lab.drill.catalogue.script import Drill
    from ovenbird_lab.drill.run.suite import Finished, Suite

EXIT = {"pass": 0, "fail": 1, "invalid": 6}
REPORTS = Path("reports")


@click.group()
def drill() -> None:
    """Break things on purpose and measure."""
    require_pidfd()


@drill.command(
    epilog="""\b
Exit codes: 0 pass (or failed as expected), 1 fail, 6 invalid (the run proves nothing).
Example: ovenbird --lab demo drill run gateway-crash --repeat 5 -o json
"""
)
@click.argument("names", metavar="NAME...", nargs=-1, required=True, type=WORD, shell_complete=complete_drills)
@click.option("--seed", type=int, help="Repeat a run: the phase of the fault and every choice follow from the seed.")
@click.option("--repeat", type=click.IntRange(1), default=1, show_default=True, help="Run each drill so many times.")
@click.option(
    "--retries",
    type=click.IntRange(0),
    help="Run a drill again, at most so many times, when a run is invalid.  [default: 2, and one for each 5 repeats]",
)
@click.option(
    "--baseline", is_flag=True, help="Measure stock OVN: our agents and controllers stopped, BFD at its defaults."
)
@click.option("--same-timers", is_flag=True, help="With --baseline: keep the BFD timers that Ovenbird uses.")
@click.option(
    "--security-groups",
    "has_groups",
    is_flag=True,
    help="Have security groups in force, and fail if a packet passes that they forbid.",
)
@click.option("--live", is_flag=True, help="Run safe drills on the cluster that this host belongs to, not on a lab.")
@click.option(
    "--stream",
    "streams",
    multiple=True,
    metavar="WORKLOAD=ADDRESS",
    help="With --live: ping it from a workload of this host, or from `host` itself.  [default: what there is]",
)
@click.option("--gateway", default="", help="With --live: the gateway that is drained.")
@click.option(
    "--within",
    "within_s",
    type=click.FloatRange(min=0),
    metavar="SECONDS",
    help="Begin no run that would probably end later than this.",
)
@click.option(
    "--reports", type=click.Path(path_type=Path), default=REPORTS, show_default=True, help="Where run folders go."
)
@click.option("--junit", type=click.Path(path_type=Path), help="Write a JUnit file as well.")
@output_option
def run(
    names: tuple[str, ...],
    seed: int | None,
    repeat: int,
    retries: int | None,
    baseline: bool,
    same_timers: bool,
    has_groups: bool,
    live: bool,
    streams: tuple[str, ...],
    gateway: str,
    within_s: float | None,
    reports: Path,
    junit: Path | None,
    output: str,
) -> None:
    """Run drills on a lab and print what a workload saw; "all" is the whole catalogue.

    A drill declares a network of its own (objects named drill-...), attaches workloads, and takes all of it away
    afterwards. What an earlier run left broken is healed first.

    With --live it declares and attaches nothing: it pings what this host's workloads reach, and does only what
    operators do daily. It is refused unless the cluster is healthy.
    """
    if same_timers and not baseline:
        raise UserError("--same-timers is for --baseline", hint="add --baseline to measure stock OVN")
    if live:
        done = run_live(names, streams=streams, gateway=gateway, seed=seed, repeat=repeat, reports=reports)
        _report(done, junit, output)
        click.get_current_context().exit(_exit_status(done))
    if streams or gateway:
        raise UserError("--stream and --gateway are for --live", hint="on a lab a drill brings its own workloads")
    wanted = _selected_drills(names, baseline)
    again = 2 + repeat // 5 if retries is None else retries
    how = {"reports": reports, "seed": seed, "baseline": baseline, "has_groups": has_groups, "within_s": within_s}
    done, suite = _run_suite(wanted, repeat=repeat, retries=again, same_timers=same_timers, **how)
    _report(done, junit, output)
    click.get_current_context().exit(_exit_status(done, suite))


def _selected_drills(names: Sequence[str], baseline: bool) -> list[Drill]:
    """Return the drills that were named; those of the whole catalogue only as far as they have a baseline."""
    from ovenbird_lab.drill.catalogue.all import select_drills
    from ovenbird_lab.drill.run.runner import require

    everything = "all" in names
    wanted = [one for one in select_drills(names) if one.has_baseline or not baseline or not everything]
    lab = open_lab(None)
    for one in () if everything else wanted:
        require(lab, one, baseline)
    return wanted


def _run_suite(wanted: Sequence[Drill], *, repeat: int, retries: int, **how: Any) -> tuple[list[Finished], Suite]:
    """Run drills on the lab that is meant, telling how it goes; return the runs."""
    from ovenbird_lab.cli.drill_progress import Progress
    from ovenbird_lab.drill.run.suite import Suite

    progress = Progress(wanted, repeat)
    suite = Suite(lab=open_lab(None), audience=progress, repeat=repeat, retries=retries, **how)
    with progress:
        asyncio.run(suite.run(wanted))
    done = suite.finished()
    for thing in suite.left:
        say(f"left behind: {thing}")
    if suite.left_out:
        say(f"no time for: {', '.join(drill.name for drill in suite.left_out)}")
    if suite.broken and not done:
        raise suite.broken[-1][1]
    return done, suite


def _report(done: list[Finished], junit: Path | None, output: str) -> None:
    """Print one run whole; several as JSON each, for people as one table of figures. Write JUnit if asked for."""
    from ovenbird_lab.cli.drill_report import several, several_text
    from ovenbird_lab.drill.report.runs import Run
    from ovenbird_lab.drill.results.junit import junit as junit_text

    if junit:
        junit.write_text(junit_text([(run.meta, run.judged, run.superseded) for run in done]), encoding="utf-8")

    data = [_run_to_json(run) for run in done]
    if len(data) == 1:
        emit(data[0], output, lambda: _render_run(data[0]))
        return
    runs = [Run(folder=run.folder, meta=run.meta, judged=run.judged) for run in done]
    together = {"runs": data, "drills": several(runs)["drills"]}
    emit(together, output, lambda: several_text(runs))


def _exit_status(done: Sequence[Finished], suite: Suite | None = None) -> int:
    """Return the exit code: what was proven wrong counts most, then what was left unproven."""
    counted = [run for run in done if not run.superseded]
    codes = {EXIT[run.judged.outcome.value] for run in counted if not run.judged.is_expected}
    if (suite and suite.left) or EXIT["fail"] in codes:
        return EXIT["fail"]
    if EXIT["invalid"] in codes or (suite and suite.left_out):
        return EXIT["invalid"]
    proven = {run.drill.name for run in counted}
    return next((error.exit_status for drill, error in (suite.broken if suite else ()) if drill.name not in proven), 0)


def _run_to_json(run: Finished) -> dict[str, Any]:
    record, judged = run.record, run.judged
    return {
        "name": run.drill.name,
        "seed": record.meta.seed,
        "baseline": record.meta.baseline,
        "same_timers": record.meta.same_timers,
        **judged.verdict.to_json(),
        "detect_limit_ms": record.meta.detect_limit_ms,
        "computing": {name: dict(one) for name, one in record.meta.computing.items()},
        "expected_failure": run.drill.expected_failure,
        "superseded": run.superseded,
        "phases_s": dict(record.meta.phases_s),
        "timeline": [
            {"at_ms": round((event.at_ns - record.fault_ns) / 1e6, 1), "kind": event.kind, "what": event.what}
            for event in record.timeline
        ],
        "report": str(run.folder),
    }


def _flow_spread_lines(data: dict[str, Any]) -> list[str]:
    """Return the line on flows that are spread over gateways, if there were such flows."""
    met = data.get("spreading")
    if not met:
        return []
    felt = f"{met['felt']} of {met['flows']} spread flows felt it"
    return [f"  the other gateway's flows   {met['spared_outage_ms']:.0f} ms  ({felt})"]


def _render_run(data: dict[str, Any]) -> str:
    from ovenbird_lab.drill.watch.flow_recompute import describe_bursts

    def ms(value: float | None) -> str:
        return "-" if value is None else f"{value:.0f} ms"

    expected = " (as expected)" if data["expected_failure"] and data["outcome"] == "fail" else ""
    lines = [f"{data['name']}{' (stock OVN)' if data['baseline'] else ''}: {data['outcome'].upper()}{expected}"]
    lines += [f"  {reason}" for reason in data["reasons"]]
    detection = f"  (detection alone takes {ms(data['detect_limit_ms'])})" if data["detect_limit_ms"] else ""
    figures = (
        ("outage_ms", "outage seen by a workload", detection),
        ("path_outage_ms", "of ICMP and UDP", "  (for how long the path was gone)"),
        ("lost_ms", "really lost", "  (ICMP and UDP that never came, in a row)"),
        ("tcp_outage_ms", "of TCP", "  (until its next retransmission)"),
        ("write_outage_ms", "without acknowledged write", ""),
        ("nb_outage_ms", "without a write in NB", ""),
        ("return_outage_ms", "outage when it came back", ""),
        ("path_return_ms", "of ICMP and UDP", ""),
        ("lost_return_ms", "really lost", ""),
        ("back_in_service_ms", "back in service", " after the fault"),
        ("noise_ms", "noise before the fault", "  (largest gap with nothing broken)"),
    )
    lines += [f"  {noun:<27} {ms(data[key])}{note}" for key, noun, note in figures if data[key] is not None]
    lines += [
        *_flow_spread_lines(data),
        *(f"  {line}" for line in describe_bursts(data["computing"])),
        "",
        table(
            ["stream", "outage", "on return", "sent", "lost"],
            [
                [name, ms(one["outage_ms"]), ms(one["return_outage_ms"]), int(one["sent"]), int(one["lost"])]
                for name, one in (*data["streams"].items(), *data["calls"].items())
            ],
        ),
        f"  report: {data['report']}/index.html",
    ]
    return "\n".join(lines)


@drill.command(epilog="Example: ovenbird drill heal")
@click.option("--live", is_flag=True, help="On the cluster that this host belongs to, not on a lab.")
def heal(live: bool) -> None:
    """Heal what a run that was killed left broken, and take its testbed away."""
    if live:
        heal_live()
        return
    from ovenbird_lab.drill.run.lab_api import LabApi
    from ovenbird_lab.drill.run.setup import heal_leftovers

    lab = open_lab(None)
    heal_leftovers(lab, LabApi(lab), say)


for _command in (list_, describe, report, compare, rejudge, figures, goals):
    drill.add_command(_command)
