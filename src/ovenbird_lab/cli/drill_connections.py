"""`ovenbird drill connections`."""

import os
import signal
from collections.abc import Sequence
from dataclasses import asdict

import click
from click.core import ParameterSource

from ovenbird.cli.shell.output import emit, output_option, say, table
from ovenbird_lab.cli.lab import require_root
lazy from ovenbird_lab.drill.connections.run import MODES, Outcome, run_event
lazy from ovenbird_lab.drill.connections.site import running_site

EVENTS = ("drain", "power-loss")


@click.command(
    epilog="""\b
Exit codes: 0 pass, 1 fail, 6 invalid (the run proves nothing).
Example: ovenbird drill connections --count 10000 --idle 300
"""
)
@click.option("--count", type=click.IntRange(10, 20_000), default=100, show_default=True, help="Number of connections.")
@click.option(
    "--idle",
    "idle_s",
    type=click.FloatRange(0, 86_400),
    default=0,
    metavar="SECONDS",
    help="How long the connections are idle before the change.",
)
@click.option(
    "--event", "events", type=click.Choice(EVENTS), multiple=True, help="The change to test.  [default: both]"
)
@click.option(
    "--mode",
    "gateway_mode",
    type=click.Choice(("active-standby", "active-active")),
    default="active-standby",
    show_default=True,
    help="The router's gateway mode.",
)
@output_option
def connections(count: int, idle_s: float, events: tuple[str, ...], gateway_mode: str, output: str) -> None:
    """Count the connections that survive a gateway change.

    The command builds a lab of its own. It opens TCP and UDP connections through SNAT, a port forward and load
    balancers, and then drains the active gateway or cuts its power. Each change is repeated with replication off, which
    must break the connections.
    """
    outcomes: list[Outcome] = []
    with running_site(prepare_own_lab("connections"), mode=gateway_mode) as site:
        for event in dict.fromkeys(events or EVENTS):
            for mode in (MODES[event], "off"):
                say(f"{event}, with connection_replication: {mode}")
                outcomes += run_event(site, event, mode, connections=count, idle_s=idle_s)
    failures = [text for each in outcomes for text in each.failures()]
    doubts = [text for each in outcomes for text in each.doubts()]
    verdict, status = ("fail", 1) if failures else ("invalid", 6) if doubts else ("pass", 0)
    data = {"outcome": verdict, "reasons": failures + doubts, "runs": [asdict(each) for each in outcomes]}
    emit(data, output, lambda: "\n".join([_as_table(outcomes), "", verdict.upper(), *failures, *doubts]))
    click.get_current_context().exit(status)


def prepare_own_lab(drill: str) -> str:
    """Check that a drill can build a lab of its own, and return the lab's name."""
    if click.get_current_context().find_root().get_parameter_source("lab") is ParameterSource.COMMANDLINE:
        raise click.UsageError("this drill builds a lab of its own and cannot be used with --lab")
    require_root()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # remove the lab, as after Ctrl-C
    return f"{drill}-{os.getpid()}"


def _as_table(outcomes: Sequence[Outcome]) -> str:
    rows = [
        [case, *(f"{each.cases[case].survived} of {each.cases[case].connections}" for each in outcomes)]
        for case in outcomes[0].cases
    ]
    rows.append(["resets", *(f"{one.delivered} of {one.sent}" if (one := each.resets) else "-" for each in outcomes)])
    return table(["survived", *(f"{each.event} ({each.replication})" for each in outcomes)], rows)
