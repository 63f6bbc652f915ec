"""`ovenbird drill guarantees`."""

from __future__ import annotations

from dataclasses import asdict
from itertools import product
from pathlib import Path

import click

from ovenbird.cli.shell.output import emit, output_option, say
from ovenbird.model.errors import UserError
from ovenbird_lab.cli.drill_connections import prepare_own_lab
from ovenbird_lab.drill.guarantees.table import CONDITIONS, EVENTS, LAYOUTS, TWO, Case, Cell


@click.command(
    epilog="""\b
Exit codes: 0 pass, 1 fail.
Example: ovenbird drill guarantees bgp-three --condition normal --event ip-dropped
"""
)
@click.argument("labs", metavar="[LAB]...", nargs=-1, type=click.Choice(tuple(LAYOUTS)))
@click.option(
    "--condition",
    "conditions",
    type=click.Choice(CONDITIONS),
    multiple=True,
    help="The state of the cluster during the events.  [default: all]",
)
@click.option("--event", "events", type=click.Choice(EVENTS), multiple=True, help="The event to test.  [default: all]")
@click.option(
    "--into",
    type=click.Path(file_okay=False, path_type=Path),
    default=Path("reports/guarantees"),
    show_default=True,
    help="Directory of the results and the generated page. Other cells there are kept.",
)
@output_option
def guarantees(
    labs: tuple[str, ...], conditions: tuple[str, ...], events: tuple[str, ...], into: Path, output: str
) -> None:
    """Measure what survives each gateway failure.

    The command builds labs of its own, one after the other, with all gateway modes and services. LAB is an uplink
    (plain, vlan, bond or bgp) and a set of hosts (dedicated, three or two), such as vlan-two. The default is all
    twelve, which take about eight minutes each.
    """
    from ovenbird_lab.drill.guarantees.results import publish
    from ovenbird_lab.drill.guarantees.run import run_case
    from ovenbird_lab.drill.guarantees.site import running_site
    from ovenbird_lab.lab import pacemaker

    name = prepare_own_lab("guarantees")
    layouts = [LAYOUTS[lab] for lab in dict.fromkeys(labs or LAYOUTS)]
    if any(layout.hosts == TWO for layout in layouts):
        pacemaker.require()
    try:
        page = publish((), into)
    except OSError as error:
        message, hint = f"cannot write the results to {into}", "choose another directory with --into"
        raise UserError(message, subject=str(into), evidence=error.strerror or "", hint=hint) from error
    cells: list[Cell] = []
    for layout in layouts:
        say(f"starting the lab {layout.name}")
        with running_site(name, layout) as site:
            for condition, event in dict.fromkeys(product(conditions or CONDITIONS, events or EVENTS)):
                for cell in run_case(site, Case(layout=layout, condition=condition, event=event)):
                    say(f"{cell.case.name}: {'; '.join(cell.failures()) or 'as expected'}")
                    publish([cell], into)
                    cells.append(cell)
    failures = [f"{cell.case.name}: {failure}" for cell in cells for failure in cell.failures()]
    verdict = "fail" if failures else "pass"
    data = {"outcome": verdict, "reasons": failures, "page": str(page), "cells": [asdict(cell) for cell in cells]}
    emit(data, output, lambda: "\n".join([f"{verdict.upper()}: the results are in {page}", *failures]))
    click.get_current_context().exit(1 if failures else 0)
