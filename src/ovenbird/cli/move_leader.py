"""`ovenbird db move-leader`."""

from __future__ import annotations

import click

from ovenbird.cli.completion import complete_kind
from ovenbird.cli.host import WORK_TIMEOUT_S, maintenance_text
from ovenbird.cli.output import emit, output_option
from ovenbird.cli.servers import Servers
from ovenbird.cli.words import WORD


@click.command("move-leader", epilog="Example: ovenbird db move-leader c1 --database nb")
@click.argument("host", type=WORD, shell_complete=complete_kind("Host"))
@click.option(
    "--database",
    "databases",
    multiple=True,
    type=click.Choice(("nb", "sb", "ovenbird")),
    help="Transfer only this database. Repeatable.",
)
@click.option("--dry-run", is_flag=True, help="Show the quorum check without changing anything.")
@output_option
@click.pass_obj
def move_leader(servers: Servers, host: str, databases: tuple[str, ...], dry_run: bool, output: str) -> None:
    """Transfer database leadership away from HOST.

    Use this before maintenance on HOST or its network, so that writes do not have to wait for an election. OVSDB
    chooses the new leader. HOST may become the leader again in a later election.
    """
    body = {"host": host, "databases": list(databases), "dry_run": dry_run}
    answer = servers.client().post("/v1/hosts/move-leader", body, timeout_s=WORK_TIMEOUT_S)
    emit(answer, output, lambda: maintenance_text(answer))
