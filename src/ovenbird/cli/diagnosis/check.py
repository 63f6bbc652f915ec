"""`ovenbird check`."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any
lazy import asyncio

import click

from ovenbird.cli.diagnosis.connectivity import connectivity
from ovenbird.cli.shell.api_client import patiently
from ovenbird.cli.shell.completion import complete_hosts
from ovenbird.cli.shell.groups import example_list
from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.output import emit, escape_response, label, output_option, say, wrapped_table
from ovenbird.cli.shell.servers import Servers
from ovenbird.client.client import path_to
from ovenbird.model.errors import Degraded, Unavailable
lazy from ovenbird.central.diagnosis.check import inspect_ovn, parse_options
lazy from ovenbird.plan.diagnosis.other_ovn import weaknesses

CHECK_TIMEOUT_S = 12.0
_FILE = click.Path(path_type=Path, exists=True, dir_okay=False)
_EXAMPLES = (
    "ovenbird check",
    "ovenbird check --without c2",
    "ovenbird check --nb tcp:192.0.2.1:6641 --sb tcp:192.0.2.1:6642",
)


@click.group(invoke_without_command=True, epilog=example_list(*_EXAMPLES))
@click.option(
    "--without",
    multiple=True,
    metavar="HOST|ZONE",
    type=WORD,
    shell_complete=complete_hosts,
    help="Instead, show what would fail and what would keep working if this failed now. Repeatable.",
)
@click.option("--nb", default="", metavar="REMOTES", help="Instead, inspect any OVN: the remotes of its NB database.")
@click.option("--sb", default="", metavar="REMOTES", help="The remotes of its SB database, separated by commas.")
@click.option("--private-key", type=_FILE, help="Private key for ssl: remotes, in PEM format.")
@click.option("--certificate", type=_FILE, help="Certificate for ssl: remotes.")
@click.option("--ca-cert", type=_FILE, help="Certificate of the CA that signed the servers' certificates.")
@output_option
@click.pass_context
def check(ctx: click.Context, /, without: tuple[str, ...], nb: str, sb: str, output: str, **keys: Path | None) -> None:
    """Check for single points of failure and misconfiguration.

    Reports risks in a cluster that works at the moment: single points of failure, gateway lists that cannot work,
    physical networks that could form a loop, and settings that OVN no longer supports. Rows that other systems created
    are checked too. Each finding comes with a reason and a fix. For current failures, use `ovenbird status`.

    With --nb and --sb, reads an OVN that Ovenbird does not manage. This needs neither root nor a cluster, and writes
    nothing.

    Exits with 0 if nothing is unsafe (there may be warnings), 4 if something is unsafe or would stop without HOST, and
    69 if a check could not run and nothing else is unsafe.
    """
    servers: Servers = ctx.obj
    host = ",".join(filter(None, without))
    is_other = bool(nb or sb or any(keys.values()))
    if is_other and (host or ctx.invoked_subcommand or servers.bundle):
        raise click.UsageError("--nb and --sb cannot be combined with --without, --bundle or a subcommand", ctx)
    if ctx.invoked_subcommand:
        return
    if host:
        lost = _get(servers, path_to("hosts", host, "loss"))
        rows = [[label(one["fate"]), one["text"]] for one in lost["consequences"]]
        emit(lost, output, lambda: wrapped_table(["impact", "detail"], rows))
        ctx.exit(Degraded.exit_status if any(one["fate"] == "stops" for one in lost["consequences"]) else 0)
    response = _other_ovn(nb, sb, keys) if is_other else _get(servers, "/v1/check")
    emit(response, output, lambda: as_text(response))
    for unknown in response["unknown"]:
        say(f"could not check: {unknown}")
    if any(finding["severity"] == "unsafe" for finding in response["findings"]):
        ctx.exit(Degraded.exit_status)
    if response["unknown"]:
        ctx.exit(Unavailable.exit_status)


check.add_command(connectivity)


def _get(servers: Servers, path: str) -> dict[str, Any]:
    return patiently(lambda timeout_s: servers.client().get(path, timeout_s=timeout_s), CHECK_TIMEOUT_S)


def _other_ovn(nb: str, sb: str, keys: Mapping[str, Path | None]) -> Any:
    """Inspect the OVN at these remotes, and return the result in the form of `GET /v1/check`."""
    seen = asyncio.run(inspect_ovn(*parse_options(nb, sb, **keys)))
    found = [one.to_json() for one in weaknesses(seen)]
    return escape_response({"cluster": "", "observer": "", "findings": found, "unknown": list(seen.unknown)})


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
