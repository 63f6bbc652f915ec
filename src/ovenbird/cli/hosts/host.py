"""`ovenbird host list|add|remove|replace|reset|witness|fencing|uninstall`."""

import sys
from collections.abc import Iterator, Mapping
from typing import Any
lazy import asyncio
lazy import os

import click

from ovenbird.cli.hosts.fencing import fence
from ovenbird.cli.hosts.join import parse_roles
from ovenbird.cli.hosts.replacement import removed_text, replace
from ovenbird.cli.hosts.witness import witness as witness_command
from ovenbird.cli.shell.client_needs import say_client_needs
from ovenbird.cli.shell.completion import complete_kind
from ovenbird.cli.shell.groups import SuggestingGroup, check_global_options
from ovenbird.cli.shell.operations import run_operation
from ovenbird.cli.shell.options import WORD, force_option
from ovenbird.cli.shell.output import emit, output_option, say, table
from ovenbird.cli.shell.servers import Servers
lazy from ovenbird.agent.hosts import reset as resetting
lazy from ovenbird.install.system_setup import remove_setup
lazy from ovenbird.model.errors import UserError
lazy from ovenbird.model.layout import Layout


@click.command(epilog="Example: ovenbird host uninstall && pipx uninstall ovenbird")
@click.option("--purge", is_flag=True, help="Also delete this host's keys, so that it is no longer in a cluster.")
@force_option
def uninstall(purge: bool, force: bool) -> None:
    """Undo the system setup of a host installed without the .deb.

    This is the equivalent of `apt remove ovenbird` for an installation from a wheel, and acts on this host. The agent
    stops, but the daemons keep running, traffic continues and all data is kept. From the next boot on, Debian's own
    units run OVN and Open vSwitch with that data.
    """
    remove_setup(purge=purge, force=force)
    say(f"removed Ovenbird's system setup; the Python package is still installed in {sys.prefix}")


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


@click.group(cls=SuggestingGroup)
@click.pass_context
def host(ctx: click.Context) -> None:
    """List, add, remove and replace hosts, and configure fencing."""
    check_global_options(ctx)


@host.command("list", epilog="Example: ovenbird host list -o json")
@output_option
@click.pass_obj
def list_hosts(servers: Servers, output: str) -> None:
    """List the hosts with their roles, zones, addresses and datapaths.

    For all their settings, use `ovenbird get hosts -o yaml`. For their database members, use `ovenbird db members`;
    JSON and YAML output has those too.
    """
    response = servers.client().get("/v1/hosts")
    emit(response, output, lambda: _hosts_text(response))


def _hosts_text(response: Mapping[str, Any]) -> str:
    keys = ("zone", "address", "tunnel_address", "datapath")
    rows = [[listed["name"], ", ".join(listed["roles"]), *map(listed.get, keys)] for listed in response["hosts"]]
    return table(["name", "roles", "zone", "address", "tunnel address", "datapath"], rows)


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
    emit(answer, output, lambda: f"ovenbird {'host witness' if witness else 'join'} {answer['token']}")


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

    The removal continues if the command is interrupted. A host that is down can be removed during a pause and during
    any other operation.

    In a cluster that is configured by a cluster file, only the database members are removed. Use this for a host that
    is permanently lost or no longer central; NAME may then also be an address.

    To remove the stale member of a host that has rejoined, give the member's ID from `ovenbird db members` as NAME.
    """
    answer = run_operation(servers.client(), "/v1/hosts/remove", {"host": name, "dry_run": dry_run, "force": force})
    emit(answer, output, lambda: removed_text(answer))
    if answer.get("left") and not dry_run:
        say_client_needs(servers.client())
        say(
            f"if {name} was stolen, run `ovenbird cert rotate-ca` to close its connections and invalidate its "
            "certificate"
        )


host.add_command(replace)
host.add_command(reset)
host.add_command(witness_command)
host.add_command(fence)
host.add_command(uninstall)
