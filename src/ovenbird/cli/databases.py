"""`ovenbird db convert`."""

from __future__ import annotations

import click

from ovenbird.cli.output import emit, output_option
from ovenbird.cli.servers import Servers
from ovenbird.cli.steps import take_steps
from ovenbird.cli.words import WORD
from ovenbird.model.errors import UserError


@click.command(
    epilog="Examples: ovenbird db convert active-backup --address 10.0.0.100 · ovenbird db convert raft",
)
@click.argument("model", type=click.Choice(["raft", "active-backup"]))
@click.option(
    "--address", type=WORD, default="", help="For active-backup: an unused address to be the databases' virtual IP."
)
@click.option(
    "--accept-risk",
    type=click.Choice(["two-actives"]),
    help="Allow active-backup on two hosts even though both could become active.",
)
@click.option("--dry-run", is_flag=True, help="Run the preflight checks without changing anything.")
@output_option
@click.pass_obj
def databases(servers: Servers, model: str, address: str, accept_risk: str | None, dry_run: bool, output: str) -> None:
    """Convert the databases between Raft and active-backup.

    With Raft, a majority of the central hosts must confirm each write. With active-backup, one host is active and the
    others replicate from it.

    Run this on a central host. For about two minutes, that host has the only copy of the databases. Traffic is not
    interrupted, and no declared objects are lost. If the command is interrupted, run it again to resume, or run it with
    the previous model to roll back.
    """
    if (model == "active-backup") != bool(address):
        hint = "example: ovenbird db convert active-backup --address 10.0.0.100"
        raise UserError("--address is required for active-backup, and not allowed for raft", code="usage", hint=hint)
    body = {"databases": model, "address": address, "accepted_risk": accept_risk or "", "dry_run": dry_run}
    done = take_steps(servers.client(), "/v1/databases", body)
    emit(done, output, lambda: "")
