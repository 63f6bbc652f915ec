"""`ovenbird check`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import click

from ovenbird.cli.completion import complete_hosts
from ovenbird.cli.connectivity import connectivity
from ovenbird.cli.help_text import example_list
from ovenbird.cli.labels import label
from ovenbird.cli.output import emit, output_option, say
from ovenbird.cli.servers import Servers
from ovenbird.cli.tables import wrapped_table
from ovenbird.cli.words import WORD
from ovenbird.client.client import path_to
from ovenbird.model.errors import Degraded, Unavailable

CHECK_TIMEOUT_S = 12.0


@click.group(invoke_without_command=True, epilog=example_list("ovenbird check", "ovenbird check --without c2"))
@click.option(
    "--without",
    "host",
    default="",
    metavar="HOST",
    type=WORD,
    shell_complete=complete_hosts,
    help="Instead, show what would fail and what would keep working if HOST failed now.",
)
@output_option
@click.pass_context
def check(ctx: click.Context, host: str, output: str) -> None:
    """Check for single points of failure and misconfiguration.

    Reports risks in a cluster that works at the moment: single points of failure, gateway lists that cannot work,
    physical networks that could form a loop, and settings that OVN no longer supports. Rows that other systems created
    are checked too. Each finding comes with a reason and a fix. For current failures, use `ovenbird status`.

    Exits with 0 if nothing is unsafe (there may be warnings), 4 if something is unsafe or would stop without HOST, and
    69 if a check could not run and nothing else is unsafe.
    """
    if ctx.invoked_subcommand:
        return
    servers: Servers = ctx.obj
    if host:
        lost = servers.client().get(path_to("hosts", host, "loss"), timeout_s=CHECK_TIMEOUT_S)
        rows = [[label(one["fate"]), one["text"]] for one in lost["consequences"]]
        emit(lost, output, lambda: wrapped_table(["impact", "detail"], rows))
        ctx.exit(Degraded.exit_status if any(one["fate"] == "stops" for one in lost["consequences"]) else 0)
    response = servers.client().get("/v1/check", timeout_s=CHECK_TIMEOUT_S)
    emit(response, output, lambda: as_text(response))
    for unknown in response["unknown"]:
        say(f"could not check: {unknown}")
    if any(finding["severity"] == "unsafe" for finding in response["findings"]):
        ctx.exit(Degraded.exit_status)
    if response["unknown"]:
        ctx.exit(Unavailable.exit_status)


check.add_command(connectivity)


def as_text(response: Mapping[str, Any]) -> str:
    """Return the findings as text."""
    if not response["findings"]:
        return "no problems found" if not response["unknown"] else "no problems found by the checks that could run"
    lines = []
    for finding in response["findings"]:
        lines.append(f"{finding['severity'].upper()}  {finding['subject']}: {finding['message']}  [{finding['rule']}]")
        if finding["hint"]:
            lines.append(f"        {finding['hint']}")
    return "\n".join(lines)
