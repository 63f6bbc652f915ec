"""`ovenbird drill guarantees`."""

from collections.abc import Generator, Iterator, Sequence
from contextlib import closing
from dataclasses import asdict
from itertools import product
from pathlib import Path

import click

from ovenbird.cli.shell.output import emit, output_option, say
from ovenbird.model.errors import UserError
from ovenbird_lab.cli.drill_connections import prepare_own_lab
from ovenbird_lab.drill.guarantees.ordinary import table as ordinary
from ovenbird_lab.drill.guarantees.table import (
    CONDITIONS,
    DEDICATED,
    EVENTS,
    LAYOUTS,
    TWO,
    UPLINK_LOSSY,
    Case,
    Cell,
    Layout,
)
lazy from ovenbird_lab.drill.guarantees.ordinary.events import require_programs
lazy from ovenbird_lab.drill.guarantees.ordinary.run import run_case as run_ordinary_case
lazy from ovenbird_lab.drill.guarantees.ordinary.site import running_site as ordinary_site
lazy from ovenbird_lab.drill.guarantees.results import publish
lazy from ovenbird_lab.drill.guarantees.run import run_case
lazy from ovenbird_lab.drill.guarantees.site import running_site
lazy from ovenbird_lab.lab import pacemaker

_ORDINARY_LABS = tuple(f"{uplink}-{DEDICATED}" for uplink in ordinary.UPLINKS)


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
@click.option(
    "--event",
    "events",
    type=click.Choice((*EVENTS, *ordinary.EVENTS)),
    metavar="EVENT",
    multiple=True,
    help=f"The event to test: {', '.join(EVENTS)}, or an ordinary one such as uplink-full.  [default: all]",
)
@click.option(
    "--ordinary", "is_ordinary", is_flag=True, help="Test events in which no gateway is broken, beside stock OVN."
)
@click.option(
    "--into",
    type=click.Path(file_okay=False, path_type=Path),
    default=Path("reports/guarantees"),
    show_default=True,
    help="Directory of the results and the generated page. Other cells there are kept.",
)
@output_option
def guarantees(
    labs: tuple[str, ...],
    conditions: tuple[str, ...],
    events: tuple[str, ...],
    into: Path,
    output: str,
    *,
    is_ordinary: bool,
) -> None:
    """Measure what survives each gateway failure.

    The command builds labs of its own, one after the other, with all gateway modes and services. LAB is an uplink
    (plain, vlan, bond or bgp) and a set of hosts (dedicated, three or two), such as vlan-two. The default is all
    twelve, which take about ten minutes each. Ordinary events run in plain-dedicated and bgp-dedicated.
    """
    layouts = [LAYOUTS[lab] for lab in dict.fromkeys(labs or (_ORDINARY_LABS if is_ordinary else LAYOUTS))]
    if problems := list(_misfits(labs, conditions, events, is_ordinary=is_ordinary)):
        raise click.UsageError("\n".join(problems))
    name = prepare_own_lab("guarantees")
    if any(layout.hosts == TWO for layout in layouts):
        pacemaker.require()
    try:
        page = publish((), into)
    except OSError as error:
        message, hint = f"cannot write the results to {into}", "choose another directory with --into"
        raise UserError(message, subject=str(into), evidence=error.strerror or "", hint=hint) from error
    cells: list[Cell | ordinary.Cell] = []
    for layout in layouts:
        say(f"starting the lab {layout.name}")
        measuring = _ordinary_cells(name, layout, events) if is_ordinary else _cells(name, layout, conditions, events)
        with closing(measuring):
            for cell in measuring:
                say(f"{cell.case.name}: {'; '.join(cell.failures()) or 'as expected'}")
                publish([cell], into)
                cells.append(cell)
    failures = [f"{cell.case.name}: {failure}" for cell in cells for failure in cell.failures()]
    verdict = "fail" if failures else "pass"
    data = {"outcome": verdict, "reasons": failures, "page": str(page), "cells": [asdict(cell) for cell in cells]}
    emit(data, output, lambda: "\n".join([f"{verdict.upper()}: the results are in {page}", *failures]))
    click.get_current_context().exit(1 if failures else 0)


def _misfits(
    labs: Sequence[str], conditions: Sequence[str], events: Sequence[str], *, is_ordinary: bool
) -> Iterator[str]:
    """Yield the arguments that belong to the other table."""
    if not is_ordinary:
        yield from (f"the event {event} needs --ordinary" for event in events if event not in EVENTS)
        if not any(_cases(LAYOUTS[lab], conditions, events) for lab in labs or LAYOUTS):
            yield f"{UPLINK_LOSSY} is not measured with BGP or without the databases, because no router moves for it"
        return
    yield from (
        f"{lab} has no ordinary events; use {' or '.join(_ORDINARY_LABS)}" for lab in labs if lab not in _ORDINARY_LABS
    )
    uplinks = {LAYOUTS[lab].uplink for lab in labs or _ORDINARY_LABS}
    for event in events:
        if event not in ordinary.EVENTS:
            yield f"{event} is not an ordinary event; omit --ordinary"
        elif uplinks.isdisjoint(needed := ordinary.EVENTS[event].uplinks):
            yield f"the event {event} needs the lab {needed[0]}-{DEDICATED}"
    if conditions:
        yield "--condition does not apply to ordinary events"


def _cells(name: str, layout: Layout, conditions: Sequence[str], events: Sequence[str]) -> Generator[Cell]:
    if cases := _cases(layout, conditions, events):
        with running_site(name, layout) as site:
            for case in cases:
                yield from run_case(site, case)


def _cases(layout: Layout, conditions: Sequence[str], events: Sequence[str]) -> list[Case]:
    chosen = dict.fromkeys(product(conditions or CONDITIONS, events or EVENTS))
    cases = (Case(layout=layout, condition=condition, event=event) for condition, event in chosen)
    return [case for case in cases if case.applies]


def _ordinary_cells(name: str, layout: Layout, events: Sequence[str]) -> Generator[ordinary.Cell]:
    if cases := [case for case in ordinary.cases(layout.uplink) if not events or case.event in events]:
        require_programs(case.event for case in cases)
        with ordinary_site(name, layout.uplink) as site:
            yield from (run_ordinary_case(site, case) for case in cases)
