"""`ovenbird host add|list|remove|replace|restart`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import click

from ovenbird.cli.completion import complete_kind
from ovenbird.cli.force import force_option
from ovenbird.cli.init import parse_roles
from ovenbird.cli.output import emit, output_option, say, table
from ovenbird.cli.removal import remove_host, removed_text
from ovenbird.cli.replace import replace
from ovenbird.cli.servers import Servers
from ovenbird.cli.words import WORD

WORK_TIMEOUT_S = 600.0
"""Covers three databases. The API times out much earlier if there is no progress."""


@click.group()
def host() -> None:
    """Add, remove and replace hosts, and configure fencing."""


@host.command(epilog="Example: ovenbird host add h2 --roles gateway,compute")
@click.argument("name", type=WORD)
@click.option(
    "--roles", callback=parse_roles, default="", metavar="ROLE,...",
    help="Roles of the new host: central, gateway, compute.  [default: chosen by `ovenbird join`]",
)  # fmt: skip
@click.option(
    "--valid-hours", type=click.IntRange(1, 720), default=24, show_default=True, help="Hours until the token expires."
)
@click.option("--witness", is_flag=True, help="Create the token for a witness (quorum device) instead of a host.")
@output_option
@click.pass_obj
def add(servers: Servers, name: str, roles: tuple[str, ...], valid_hours: int, witness: bool, output: str) -> None:
    """Print the command that joins host NAME to the cluster.

    The command contains a secret join token, which is valid for one join of that host. A new token for the same host
    revokes the previous one. Without --roles, anyone who has the token can join as a central host and so obtain the CA
    key.
    """
    body = {"host": name, "valid_s": valid_hours * 3600, "roles": list(roles), "witness": witness}
    answer = servers.client().post("/v1/hosts/invite", body)
    emit(answer, output, lambda: f"ovenbird {'witness' if witness else 'join'} {answer['token']}")


@host.command("list", epilog="Example: ovenbird db members -o json")
@output_option
@click.pass_obj
def list_(servers: Servers, output: str) -> None:
    """List each database's members and its failure tolerance.

    A write needs a majority of the members in the database's own member list, including those that are down.
    """
    response = servers.client().get("/v1/hosts")
    emit(response, output, lambda: as_text(response))


@host.command(epilog="Example: ovenbird host remove c3 --dry-run")
@click.argument("name", type=WORD, shell_complete=complete_kind("Host"))
@click.option("--dry-run", is_flag=True, help="Show the quorum check without changing anything.")
@force_option
@output_option
@click.pass_obj
def remove(servers: Servers, name: str, dry_run: bool, force: bool, output: str) -> None:
    """Remove host NAME from the cluster, whether it is up or down.

    Its routers move to other gateways. A central host's members leave the databases, and their files are archived on
    that host. The command is refused if a database would lose quorum. Without --force, it is also refused if the host
    has attachments, guests or gateway ports of other systems' routers, or had them when it went down.

    In a cluster that is configured by a cluster file, only the database members are removed. Use this for a host that
    is permanently lost or no longer central; NAME may then also be an address.

    To remove the stale member of a host that has rejoined, give the member's ID from `ovenbird db members` as NAME.
    """
    answer = remove_host(servers.client(), name, dry_run=dry_run, force=force)
    emit(answer, output, lambda: removed_text(answer))
    if answer.get("left") and not dry_run:
        say(
            f"if {name} was stolen, run `ovenbird cert rotate-ca` to close its connections and invalidate its "
            "certificate"
        )


host.add_command(replace)


@host.command(epilog="Example: ovenbird db restart c2 --dry-run")
@click.argument("name", type=WORD, shell_complete=complete_kind("Host"))
@click.option("--dry-run", is_flag=True, help="Show the quorum check without changing anything.")
@output_option
@click.pass_obj
def restart(servers: Servers, name: str, dry_run: bool, output: str) -> None:
    """Restart the database servers and ovn-northd on a host.

    Use this after updating their packages on a central host. The databases restart one at a time, each after
    transferring leadership, so neither traffic nor changes are interrupted. The command is refused if a database would
    lose quorum.

    The host itself, Open vSwitch and ovn-controller are not restarted. To restart those, reboot the host, which first
    moves its routers to other gateways.
    """
    body = {"host": name, "dry_run": dry_run}
    answer = servers.client().post("/v1/hosts/restart", body, timeout_s=WORK_TIMEOUT_S)
    emit(answer, output, lambda: maintenance_text(answer))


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
            rows.append([name, member["host"] or "-", member["address"], member["sid"], f"{member['life']}{why}"])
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
