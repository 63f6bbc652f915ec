"""`ovenbird db members|restart|move-leader|convert`, and the group for the other database commands."""

from collections.abc import Mapping
from typing import Any

import click

from ovenbird.cli.databases.conversion import accept_risk_option, run_conversion
from ovenbird.cli.databases.exec import exec_
from ovenbird.cli.databases.losses import acknowledge, lost
from ovenbird.cli.databases.recovery import recover
from ovenbird.cli.databases.transfer import export, import_
from ovenbird.cli.shell.completion import complete_kind
from ovenbird.cli.shell.groups import SuggestingGroup, check_global_options, example_list
from ovenbird.cli.shell.operations import run_operation
from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.output import emit, label, output_option, table
from ovenbird.cli.shell.servers import Servers
from ovenbird.model.errors import UserError


@click.group(cls=SuggestingGroup)
@click.pass_context
def db(ctx: click.Context) -> None:
    """Inspect, maintain, convert and recover the databases.

    The central hosts run three databases: OVN's northbound (nb) and southbound (sb) databases, and Ovenbird's own
    (ovenbird), which stores the desired state. For backups, use `ovenbird backup`.
    """
    check_global_options(ctx)


@db.command(epilog="Example: ovenbird db members -o json")
@output_option
@click.pass_obj
def members(servers: Servers, output: str) -> None:
    """List each database's members and its failure tolerance.

    A write needs a majority of the members in the database's own member list, including those that are down.
    """
    response = servers.client().get("/v1/hosts")
    emit(response, output, lambda: as_text(response))


@db.command(epilog="Example: ovenbird db restart c2 --dry-run")
@click.argument("name", metavar="HOST", type=WORD, shell_complete=complete_kind("Host"))
@click.option("--dry-run", is_flag=True, help="Show the quorum check without changing anything.")
@output_option
@click.pass_obj
def restart(servers: Servers, name: str, dry_run: bool, output: str) -> None:
    """Restart the database servers and ovn-northd on HOST.

    Use this after updating their packages on a central host. The databases restart one at a time, each after
    transferring leadership, so neither traffic nor changes are interrupted. The command is refused if a database would
    lose quorum.

    The host itself, Open vSwitch and ovn-controller are not restarted. To restart those, reboot the host, which first
    moves its routers to other gateways.
    """
    body = {"host": name, "dry_run": dry_run}
    answer = run_operation(servers.client(), "/v1/hosts/restart", body)
    emit(answer, output, lambda: maintenance_text(answer))


@db.command("move-leader", epilog="Example: ovenbird db move-leader c1 --database nb")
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
    answer = run_operation(servers.client(), "/v1/hosts/move-leader", body)
    emit(answer, output, lambda: maintenance_text(answer))


@db.command(
    epilog=example_list("ovenbird db convert active-backup --address 10.0.0.100", "ovenbird db convert raft"),
)
@click.argument("model", type=click.Choice(["raft", "active-backup"]))
@click.option(
    "--address", type=WORD, default="", help="For active-backup: an unused address to be the databases' virtual IP."
)
@accept_risk_option
@click.option("--dry-run", is_flag=True, help="Run the preflight checks without changing anything.")
@output_option
@click.pass_obj
def convert(servers: Servers, model: str, address: str, accept_risk: str | None, dry_run: bool, output: str) -> None:
    """Convert the databases between Raft and active-backup.

    With Raft, a majority of the central hosts must confirm each write. With active-backup, one host is active and the
    others replicate from it.

    Run this on a central host. For about two minutes, that host has the only copy of the databases. Traffic is not
    interrupted, and no declared objects are lost. The conversion continues if the command is interrupted. To roll it
    back, run `ovenbird operation abort ID`, or this command with the previous model.
    """
    if (model == "active-backup") != bool(address):
        hint = "example: ovenbird db convert active-backup --address 10.0.0.100"
        raise UserError("--address is required for active-backup, and not allowed for raft", code="usage", hint=hint)
    body = {"databases": model, "address": address, "accepted_risk": accept_risk or "", "dry_run": dry_run}
    done = run_conversion(servers.client(), "/v1/databases", body)
    emit(done, output, lambda: "")


db.add_command(recover)
db.add_command(lost)
db.add_command(acknowledge)
db.add_command(import_)
db.add_command(export)
db.add_command(exec_)


def maintenance_text(answer: Mapping[str, Any]) -> str:
    """Return the outcome for each database of a restart or leadership transfer, with its quorum check."""
    host = answer["host"]
    done = f"restarted the server on {host}" if answer["restarts"] else f"{host} is not the leader"
    would = f"would restart the server on {host}" if answer["restarts"] else f"would move leadership away from {host}"
    lines = []
    for step in answer["steps"]:
        now = would if answer["dry_run"] else f"{done}, the leader is {step['leader']}"
        lines.append(f"{step['database']}: {now}: {step['arithmetic']}")
    return "\n".join(lines)


def as_text(response: Mapping[str, Any]) -> str:
    """Return the members as a table, followed by each database's quorum."""
    rows = []
    for name, database in response["databases"].items():
        for member in database["members"]:
            why = f" ({member['why']})" if member["why"] else ""
            rows.append(
                [name, member["host"] or "-", member["address"], member["sid"], f"{label(member['life'])}{why}"]
            )
    sums = [
        (
            f"{name}: {database['living']} of {database['counted']} members are up, quorum is "
            f"{database['majority']}: {_may_fail(database)}"
        )
        for name, database in response["databases"].items()
    ]
    return "\n".join([table(["database", "host", "address", "id", "state"], rows), "", *sums])


def _may_fail(database: Mapping[str, Any]) -> str:
    if database["living"] < database["majority"]:
        return "no quorum"
    return f"can tolerate {database['may_fail'] or 'no'} more failure{'' if database['may_fail'] == 1 else 's'}"
