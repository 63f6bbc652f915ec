"""The `ovenbird drill` command group and its `run` and `heal` commands."""

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import click

from ovenbird.cli.shell.completion import complete_drills
from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.output import emit, output_option, say, table
from ovenbird.model.errors import UserError
from ovenbird.process.daemons.pidfd import require_pidfd
from ovenbird_lab.cli.drill_connections import connections
from ovenbird_lab.cli.drill_guarantees import guarantees
from ovenbird_lab.cli.drill_list import describe, list_
from ovenbird_lab.cli.drill_live import heal_live, run_live
from ovenbird_lab.cli.drill_report import compare, figures, goals, rejudge, report
from ovenbird_lab.cli.drill_soak import soak
from ovenbird_lab.cli.lab_name import open_lab
lazy from ovenbird_lab.cli.drill_progress import Progress
lazy from ovenbird_lab.cli.drill_report import several, several_text
lazy from ovenbird_lab.drill.catalogue.all import select_drills
lazy from ovenbird_lab.drill.catalogue.script import Drill
lazy from ovenbird_lab.drill.report.runs import Run
lazy from ovenbird_lab.drill.results.junit import junit as junit_text
lazy from ovenbird_lab.drill.run.lab_api import LabApi
lazy from ovenbird_lab.drill.run.runner import require
lazy from ovenbird_lab.drill.run.setup import heal_leftovers
lazy from ovenbird_lab.drill.run.suite import Finished, Suite
lazy from ovenbird_lab.drill.watch.flow_recompute import describe_bursts

EXIT = {"pass": 0, "fail": 1, "invalid": 6}
REPORTS = Path("reports")


@click.group()
def drill() -> None:
    """Inject faults and measure the outage."""
    require_pidfd()


@drill.command(
    epilog="""\b
Exit codes: 0 pass (or failed as expected), 1 fail, 6 invalid (the run proves nothing).
Example: ovenbird --lab demo drill run gateway-crash --repeat 5 -o json
"""
)
@click.argument("names", metavar="NAME...", nargs=-1, required=True, type=WORD, shell_complete=complete_drills)
@click.option("--seed", type=int, help="Random seed, which determines the timing of the fault and every random choice.")
@click.option(
    "--repeat", type=click.IntRange(1), default=1, show_default=True, help="Number of times to run each drill."
)
@click.option(
    "--retries",
    type=click.IntRange(0),
    help="Maximum number of times to rerun a drill after an invalid run.  [default: 2, plus 1 per 5 repeats]",
)
@click.option(
    "--baseline",
    is_flag=True,
    help="Measure stock OVN: stop Ovenbird's agents and controllers, and use default BFD timers.",
)
@click.option("--same-timers", is_flag=True, help="With --baseline: keep the BFD timers that Ovenbird uses.")
@click.option(
    "--security-groups",
    "has_groups",
    is_flag=True,
    help="Enable security groups, and fail if a packet that they deny gets through.",
)
@click.option("--live", is_flag=True, help="Run safe drills on this host's cluster instead of a lab.")
@click.option(
    "--stream",
    "streams",
    multiple=True,
    metavar="WORKLOAD=ADDRESS",
    help="With --live: ping ADDRESS from a workload on this host, or from `host` itself.  [default: auto-detected]",
)
@click.option("--gateway", default="", help="With --live: the gateway to drain.")
@click.option(
    "--within",
    "within_s",
    type=click.FloatRange(min=0),
    metavar="SECONDS",
    help="Time budget: skip runs that would probably finish after this many seconds.",
)
@click.option(
    "--reports",
    type=click.Path(path_type=Path),
    default=REPORTS,
    show_default=True,
    help="Directory for the run folders.",
)
@click.option("--junit", type=click.Path(path_type=Path), help="Also write the results to this JUnit XML file.")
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
    """Run drills and report the outage seen by workloads.

    The name "all" selects the whole catalogue. On a lab, a drill declares its own network (objects named drill-...),
    attaches workloads, and removes all of it afterwards. Faults left over from an earlier run are healed first.

    With --live, a drill declares and attaches nothing. It pings addresses that this host's workloads can reach, and
    performs only routine operations. It runs only if the cluster is healthy.
    """
    if same_timers and not baseline:
        raise UserError("--same-timers requires --baseline", hint="add --baseline to measure stock OVN")
    if live:
        done = run_live(names, streams=streams, gateway=gateway, seed=seed, repeat=repeat, reports=reports)
        _report(done, junit, output)
        click.get_current_context().exit(_exit_status(done))
    if streams or gateway:
        raise UserError("--stream and --gateway require --live", hint="on a lab, a drill creates its own workloads")
    wanted = _selected_drills(names, baseline)
    max_retries = 2 + repeat // 5 if retries is None else retries
    how = {"reports": reports, "seed": seed, "baseline": baseline, "has_groups": has_groups, "within_s": within_s}
    done, suite = _run_suite(wanted, repeat=repeat, retries=max_retries, same_timers=same_timers, **how)
    _report(done, junit, output)
    click.get_current_context().exit(_exit_status(done, suite))


def _selected_drills(names: Sequence[str], baseline: bool) -> list[Drill]:
    """Return the named drills. For "all" with --baseline, return only the drills that support a baseline."""
    everything = "all" in names
    wanted = [one for one in select_drills(names) if one.has_baseline or not baseline or not everything]
    lab = open_lab(None)
    for one in () if everything else wanted:
        require(lab, one, baseline)
    return wanted


def _run_suite(wanted: Sequence[Drill], *, repeat: int, retries: int, **how: Any) -> tuple[list[Finished], Suite]:
    """Run drills on the selected lab with progress output, and return the finished runs and the suite."""
    progress = Progress(wanted, repeat)
    suite = Suite(lab=open_lab(None), listener=progress, repeat=repeat, retries=retries, **how)
    with progress:
        asyncio.run(suite.run(wanted))
    done = suite.finished()
    for thing in suite.leftovers:
        say(f"left behind: {thing}")
    if suite.skipped:
        say(f"skipped because of the time budget: {', '.join(drill.name for drill in suite.skipped)}")
    if suite.errors and not done:
        raise suite.errors[-1][1]
    return done, suite


def _report(done: list[Finished], junit: Path | None, output: str) -> None:
    """Print a single run in detail, or several runs as a summary table or JSON list. Write JUnit if requested."""
    if junit:
        junit.write_text(junit_text([(run.meta, run.judged, run.superseded) for run in done]))

    data = [_run_to_json(run) for run in done]
    if len(data) == 1:
        emit(data[0], output, lambda: _render_run(data[0]))
        return
    runs = [Run(folder=run.folder, meta=run.meta, judged=run.judged) for run in done]
    together = {"runs": data, "drills": several(runs)["drills"]}
    emit(together, output, lambda: several_text(runs))


def _exit_status(done: Sequence[Finished], suite: Suite | None = None) -> int:
    """Return the exit status. A failed run takes precedence over an invalid or skipped one."""
    counted = [run for run in done if not run.superseded]
    codes = {EXIT[run.judged.outcome.value] for run in counted if not run.judged.is_expected}
    if (suite and suite.leftovers) or EXIT["fail"] in codes:
        return EXIT["fail"]
    if EXIT["invalid"] in codes or (suite and suite.skipped):
        return EXIT["invalid"]
    proven = {run.drill.name for run in counted}
    return next((error.exit_status for drill, error in (suite.errors if suite else ()) if drill.name not in proven), 0)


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
    """Return the output line about flows that are spread over gateways, if the run had any."""
    impact = data.get("spreading")
    if not impact:
        return []
    affected = f"{impact['felt']} of {impact['flows']} flows were affected"
    return [f"  flows via the other gateway {impact['spared_outage_ms']:.0f} ms  ({affected})"]


def _render_run(data: dict[str, Any]) -> str:
    def ms(value: float | None) -> str:
        return "-" if value is None else f"{value:.0f} ms"

    expected = " (as expected)" if data["expected_failure"] and data["outcome"] == "fail" else ""
    lines = [f"{data['name']}{' (stock OVN)' if data['baseline'] else ''}: {data['outcome'].upper()}{expected}"]
    lines += [f"  {reason}" for reason in data["reasons"]]
    detection = f"  (detection alone takes {ms(data['detect_limit_ms'])})" if data["detect_limit_ms"] else ""
    measurements = (
        ("outage_ms", "outage seen by a workload", detection),
        ("path_outage_ms", "  ICMP and UDP", "  (how long the path was down)"),
        ("lost_ms", "  packet loss", "  (consecutive ICMP and UDP packets that never arrived)"),
        ("tcp_outage_ms", "  TCP", "  (until the next retransmission)"),
        ("write_outage_ms", "API write outage", ""),
        ("nb_outage_ms", "NB write outage", ""),
        ("return_outage_ms", "outage on recovery", ""),
        ("path_return_ms", "  ICMP and UDP", ""),
        ("lost_return_ms", "  packet loss", ""),
        ("back_in_service_ms", "back in service", " after the fault"),
        ("noise_ms", "noise before the fault", "  (largest gap without a fault)"),
    )
    lines += [f"  {noun:<27} {ms(data[key])}{note}" for key, noun, note in measurements if data[key] is not None]
    lines += [
        *_flow_spread_lines(data),
        *(f"  {line}" for line in describe_bursts(data["computing"])),
        "",
        table(
            ["stream", "outage", "on recovery", "sent", "lost"],
            [
                [name, ms(one["outage_ms"]), ms(one["return_outage_ms"]), int(one["sent"]), int(one["lost"])]
                for name, one in (*data["streams"].items(), *data["calls"].items())
            ],
        ),
        f"  report: {data['report']}/index.html",
    ]
    return "\n".join(lines)


@drill.command(epilog="Example: ovenbird drill heal")
@click.option("--live", is_flag=True, help="Heal this host's cluster instead of a lab.")
def heal(live: bool) -> None:
    """Heal the faults of an interrupted run and remove its testbed."""
    if live:
        heal_live()
        return

    lab = open_lab(None)
    heal_leftovers(lab, LabApi(lab), say)


for _command in (soak, connections, guarantees, list_, describe, report, compare, rejudge, figures, goals):
    drill.add_command(_command)
