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
"""Three databases; the API gives up long before, if nothing goes on."""


@click.group()
def host() -> None:
    """Invite, restart and remove hosts, see who keeps the databases."""


@host.command(epilog="Example: ovenbird host add h2 --roles gateway,compute")
@click.argument("name", type=WORD)
@click.option(
    "--roles", callback=parse_roles, default="", metavar="ROLE,...",
    help="The roles that NAME gets: central, gateway, compute.  [default: `ovenbird join` chooses]",
)  # fmt: skip
@click.option(
    "--valid-hours", type=click.IntRange(1, 720), default=24, show_default=True, help="Hours until the token expires."
)
@click.option("--witness", is_flag=True, help="NAME is to have the third vote between two central hosts, nothing else.")
@output_option
@click.pass_obj
def add(servers: Servers, name: str, roles: tuple[str, ...], valid_hours: int, witness: bool, output: str) -> None:
    """Invite host NAME: print the command that makes it part of this cluster.

    The command contains a secret token for one join of that host. A new token for the same host revokes the previous
    one. Without --roles, whoever has the token can join as a central host, which gets the CA key.
    """
    body = {"host": name, "valid_s": valid_hours * 3600, "roles": list(roles), "witness": witness}
    answer = servers.client().post("/v1/hosts/invite", body)
    emit(answer, output, lambda: f"ovenbird {'witness' if witness else 'join'} {answer['token']}")


@host.command("list", epilog="Example: ovenbird host list -o json")
@output_option
@click.pass_obj
def list_(servers: Servers, output: str) -> None:
    """List the members that each database has, and how many of them may fail.

    A write needs a majority of the members on the database's own list, dead ones included.
    """
    seen = servers.client().get("/v1/hosts")
    emit(seen, output, lambda: as_text(seen))


@host.command(epilog="Example: ovenbird host remove c3 --dry-run")
@click.argument("name", type=WORD, shell_complete=complete_kind("Host"))
@click.option("--dry-run", is_flag=True, help="Show the arithmetic, change nothing.")
@force_option
@output_option
@click.pass_obj
def remove(servers: Servers, name: str, dry_run: bool, force: bool, output: str) -> None:
    """Take host NAME out of the cluster, whether it lives or not.

    Its routers move to other gateways. A central host's members leave the databases; their files are kept aside on it.
    Refused when a database would lose its quorum by it. Without --force, also refused while the host has attachments,
    guests or gateway ports of others' routers, or had them when it went down.

    Where the cluster is described in files, only the members of the databases go: of a host that will not come back, or
    that is no central host any more. NAME may also be an address then.

    A former member of a host that has joined anew goes by its id, as `ovenbird host list` shows it.
    """
    answer = remove_host(servers.client(), name, dry_run=dry_run, force=force)
    emit(answer, output, lambda: removed_text(answer))
    if answer.get("left") and not dry_run:
        say(f"if {name} was stolen: `ovenbird cert rotate-ca` ends its connections, and its certificate")


host.add_command(replace)


@host.command(epilog="Example: ovenbird host restart c2 --dry-run")
@click.argument("name", type=WORD, shell_complete=complete_kind("Host"))
@click.option("--dry-run", is_flag=True, help="Show the arithmetic, change nothing.")
@output_option
@click.pass_obj
def restart(servers: Servers, name: str, dry_run: bool, output: str) -> None:
    """Restart the databases and ovn-northd of central host NAME, as after an update of their packages.

    One database after the other, and others lead it first: changes and traffic go on. Refused when a database would
    lose its quorum by it. Open vSwitch and ovn-controller, which carry traffic, are left alone: they start anew when
    the host is rebooted, which hands over its routers first.
    """
    body = {"host": name, "dry_run": dry_run}
    answer = servers.client().post("/v1/hosts/restart", body, timeout_s=WORK_TIMEOUT_S)
    emit(answer, output, lambda: maintenance_text(answer))


def maintenance_text(answer: Mapping[str, Any]) -> str:
    """Return what was done to a host's databases, each with its arithmetic."""
    host = answer["host"]
    done = f"{host}'s server restarted" if answer["restarts"] else f"{host} does not lead it"
    would = f"{host}'s server would restart" if answer["restarts"] else f"{host} would not lead it any more"
    lines = []
    for step in answer["steps"]:
        now = would if answer["dry_run"] else f"{done}, {step['leader']} leads"
        lines.append(f"{step['database']}: {now}: {step['arithmetic']}")
    return "\n".join(lines)


def as_text(seen: Mapping[str, Any]) -> str:
    """Return the members for people."""
    rows = []
    for name, database in seen["databases"].items():
        for member in database["members"]:
            why = f" ({member['why']})" if member["why"] else ""
            rows.append([name, member["host"] or "-", member["address"], member["sid"], f"{member['life']}{why}"])
    sums = [
        f"{name}: {database['living']} of {database['counted']} members live, a majority is {database['majority']}: "
        f"{_may_fail(database)}"
        for name, database in seen["databases"].items()
    ]
    return "\n".join([table(["database", "host", "address", "id", "member"], rows), "", *sums])


def _may_fail(database: Mapping[str, Any]) -> str:
    if database["living"] < database["majority"]:
        return "no quorum"
    return f"{database['may_fail'] or 'none'} more may fail"
