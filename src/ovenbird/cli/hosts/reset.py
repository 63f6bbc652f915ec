"""`ovenbird host reset`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

import click

from ovenbird.cli.shell.output import emit, output_option, say


@click.command(epilog="Example: ovenbird host reset --dry-run")
@click.option("--dry-run", is_flag=True, help="Show what this machine is and what would be archived.")
@click.option(
    "--force", is_flag=True, help="Also reset if no central host responds, or a member whose agent is stopped."
)
@output_option
def reset(dry_run: bool, force: bool, output: str) -> None:
    """Prepare a cloned, reverted or removed machine for `ovenbird join`.

    Run this on that machine. It stops the agent and the databases, and archives the keys, the cluster configuration and
    the database files. It changes nothing in the cluster or on the machine that was copied, and it refuses on a current
    member. Workloads stay plugged in.
    """
    import asyncio
    import os

    from ovenbird.agent.hosts import reset as resetting
    from ovenbird.model.errors import UserError
    from ovenbird.model.layout import Layout

    if os.geteuid() != 0:
        raise UserError("this command requires root", hint="run it with sudo")
    layout = Layout()
    outcome = asyncio.run(resetting.reset(layout, dry_run=dry_run, force=force))
    machine = outcome.machine
    result = {
        "cluster": machine.cluster.name if machine else "",
        "host": machine.host.name if machine else "",
        "condition": machine.condition.value if machine else "none",
        "stops_forwarding": outcome.plan.stops_forwarding,
        "databases": [str(file) for file in outcome.databases],
        "files": [str(file) for file in outcome.files],
        "archive": str(outcome.archive) if outcome.files else "",
        "keeps_ca_key": resetting.keeps_ca_key(outcome, layout),
        "changed": bool(outcome.databases or outcome.files),
        "dry_run": dry_run,
    }
    first = machine.describe() if machine else "this machine is not in a cluster"
    emit(result, output, lambda: "\n".join([first, *_lines(result)]))
    if not dry_run:
        say("next: run `ovenbird host add NAME` on a central host, then the command that it prints on this machine")


def _lines(result: Mapping[str, Any]) -> Iterator[str]:
    archived = "would archive" if result["dry_run"] else "archived"
    if not result["changed"]:
        yield "there is nothing to reset"
    if result["stops_forwarding"]:
        yield f"{'would stop' if result['dry_run'] else 'stopped'} forwarding for routers and workloads"
    if result["databases"]:
        yield f"{archived} as NAME.removed-DATE-TIME: {', '.join(result['databases'])}"
    if result["files"]:
        yield f"{archived} in {result['archive']}: {', '.join(result['files'])}"
    if result["keeps_ca_key"]:
        yield "the archive includes the CA key, because it may be the last copy; delete it if it is not"
