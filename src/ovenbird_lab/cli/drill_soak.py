"""`ovenbird drill soak`."""

import os
import secrets
import signal
import time
from dataclasses import asdict
from pathlib import Path

import click

from ovenbird.cli.shell.output import emit, output_option, say
from ovenbird.model.errors import UserError
from ovenbird_lab.cli.lab import require_root
from ovenbird_lab.cli.lab_name import explicit_lab_name
lazy from ovenbird.model.input.text import decoded
lazy from ovenbird_lab.drill.soak import schedule
lazy from ovenbird_lab.drill.soak.actions import RAFT
lazy from ovenbird_lab.drill.soak.run import SCHEDULE, Soak

SHAPES = ("three", "seven", "pair", "site")
DEFAULT_MINUTES = 15.0


@click.command(
    epilog="""\b
Exit codes: 0 pass, 1 a check failed.
Example: ovenbird drill soak --seed 7 --minutes 15
"""
)
@click.option("--seed", type=click.IntRange(0), help="Seed of the schedule.  [default: random]")
@click.option(
    "--minutes",
    type=click.FloatRange(0, 10_000, min_open=True),
    help=f"Begin new rounds for this long.  [default: {DEFAULT_MINUTES:g}]",
)
@click.option(
    "--shape",
    type=click.Choice(SHAPES),
    help="Three hosts with all roles, seven with separate roles, two under Pacemaker, or three in the production "
    "layout.  [default: by seed]",
)
@click.option(
    "--replay",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="Run the schedule in this file instead of a random one.",
)
@click.option("--harmless", is_flag=True, help="Only slow the cluster down, and compare it with stock OVN.")
@click.option("--keep", is_flag=True, help="Leave the lab running afterwards.")
@click.option(
    "--reports",
    type=click.Path(path_type=Path, file_okay=False),
    default=Path("reports"),
    show_default=True,
    help="Directory for the run's folder.",
)
@output_option
def soak(
    seed: int | None,
    minutes: float | None,
    shape: str | None,
    replay: Path | None,
    harmless: bool,
    keep: bool,
    reports: Path,
    output: str,
) -> None:
    """Combine random faults and commands, and check the cluster.

    The command builds a lab of its own. In each round, up to three faults and administrative commands overlap while
    clients make changes and workloads send traffic. The cluster must then become healthy again. The run ends after
    the first round in which a check fails, and leaves its schedule, a timeline, the logs and a support bundle.
    """
    if replay is not None:
        if (seed, minutes, shape) != (None, None, None) or harmless:
            message = "--replay cannot be combined with --seed, --minutes, --shape or --harmless"
            raise UserError(message, hint="edit the file")
        given = schedule.parse(decoded(replay.read_bytes(), str(replay)), str(replay))
        shape, rounds, seconds = given.shape, iter(given.rounds), None
    else:
        seed = secrets.randbelow(10**6) if seed is None else seed
        shapes = RAFT if harmless else SHAPES  # no seed selects the last one
        if (shape := shape or shapes[seed % (len(shapes) - 1)]) not in shapes:
            raise UserError("--harmless needs Raft, because Pacemaker acts without the agents", hint="omit --shape")
        rounds, seconds = (
            (schedule.harmless_rounds if harmless else schedule.rounds)(shape, seed),
            60 * (minutes or DEFAULT_MINUTES),
        )
    require_root()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # remove the lab, as after Ctrl-C
    title = f"soak-{shape}-{'replay' if replay else seed}"
    folder = reports / f"{title}-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}"
    lab_name = explicit_lab_name(None) or f"soak-{os.getpid()}"
    say(f"{title}: the schedule and the timeline are in {folder}")
    result = Soak(shape=shape, lab_name=lab_name, folder=folder, progress=say, keeps_lab=keep).run(
        rounds, seconds=seconds
    )
    data = {
        "outcome": "fail" if result.violations else "pass",
        "shape": shape,
        "seed": seed,
        "rounds": len(result.schedule.rounds),
        "steps": sum(map(len, result.schedule.rounds)),
        "changes": result.changes,
        "violations": [asdict(violation) for violation in result.violations],
        "report": str(folder),
    }
    lines = [
        f"{title}: {'FAIL' if result.violations else 'PASS'}",
        f"  rounds: {data['rounds']}, steps: {data['steps']}, acknowledged changes: {result.changes}",
        *(f"  {violation.check}: {violation.message}" for violation in result.violations),
        *([f"  to repeat it: ovenbird drill soak --replay {folder / SCHEDULE}"] if result.violations else ()),
        *([f"  to remove the lab: ovenbird lab down {lab_name}"] if keep else ()),
    ]
    emit(data, output, lambda: "\n".join(lines))
    click.get_current_context().exit(1 if result.violations else 0)
