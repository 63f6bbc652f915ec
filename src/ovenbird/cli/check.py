"""`ovenbird check`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import click

from ovenbird.cli.completion import complete_hosts
from ovenbird.cli.connectivity import connectivity
from ovenbird.cli.output import emit, output_option, say
from ovenbird.cli.servers import Servers
from ovenbird.cli.tables import wrapped_table
from ovenbird.cli.words import WORD
from ovenbird.client.client import path_to
from ovenbird.model.errors import Degraded, Unavailable

CHECK_TIMEOUT_S = 12.0


@click.group(invoke_without_command=True, epilog="Examples: ovenbird check · ovenbird check --without c2")
@click.option(
    "--without",
    "host",
    default="",
    metavar="HOST",
    type=WORD,
    shell_complete=complete_hosts,
    help="Tell instead what would stop, and what go on, if HOST died now.",
)
@output_option
@click.pass_context
def check(ctx: click.Context, host: str, output: str) -> None:
    """Tell what is unsafe as it is built, even while all works.

    Single points of failure, lists of gateways that cannot work, physical networks that could loop, and forms that
    OVN no longer follows, in our rows and in those of others; each with the reason and what to do. What is broken now
    is told by `status`. Exits with 0 when nothing is unsafe (there may be warnings), 4 when something is (or something
    would stop without HOST), 69 when something could not be asked and nothing else is unsafe.
    """
    if ctx.invoked_subcommand:
        return
    servers: Servers = ctx.obj
    if host:
        lost = servers.client().get(path_to("hosts", host, "loss"), timeout_s=CHECK_TIMEOUT_S)
        rows = [[one["fate"], one["text"]] for one in lost["consequences"]]
        emit(lost, output, lambda: wrapped_table(["then", "what"], rows))
        ctx.exit(Degraded.exit_status if any(fate == "stops" for fate, _ in rows) else 0)
    seen = servers.client().get("/v1/check", timeout_s=CHECK_TIMEOUT_S)
    emit(seen, output, lambda: as_text(seen))
    for unknown in seen["unknown"]:
        say(f"could not ask: {unknown}")
    if any(finding["severity"] == "unsafe" for finding in seen["findings"]):
        ctx.exit(Degraded.exit_status)
    if seen["unknown"]:
        ctx.exit(Unavailable.exit_status)


check.add_command(connectivity)


def as_text(seen: Mapping[str, Any]) -> str:
    """Return the findings for people."""
    if not seen["findings"]:
        return "nothing unsafe was found" if not seen["unknown"] else "nothing unsafe was found in what could be asked"
    lines = []
    for finding in seen["findings"]:
        lines.append(f"{finding['severity'].upper()}  {finding['subject']}: {finding['message']}  [{finding['rule']}]")
        if finding["hint"]:
            lines.append(f"        {finding['hint']}")
    return "\n".join(lines)
