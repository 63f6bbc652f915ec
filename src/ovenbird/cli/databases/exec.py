"""`ovenbird db exec`: runs OVN's own tools with the options for connecting to this cluster's databases."""

import os
import shutil
from pathlib import Path

import click

from ovenbird.cli.shell import labs
from ovenbird.cli.shell.groups import example_list
from ovenbird.cli.shell.servers import Servers
from ovenbird.model.errors import UserError
lazy from ovenbird.agent.cluster_config import read_cluster_config
lazy from ovenbird.agent.identity import find_host, node_name
lazy from ovenbird.model.cluster import Database
lazy from ovenbird.model.layout import Layout
lazy from ovenbird.process.system.keys import command_options

TOOLS = {"ovn-nbctl": "NB", "ovn-sbctl": "SB"}


@click.command(
    "exec",
    context_settings={"ignore_unknown_options": True, "allow_interspersed_args": False},
    epilog=example_list("ovenbird db exec ovn-nbctl show", "ovenbird db exec ovn-sbctl --no-leader-only list Chassis"),
)
@click.argument("tool", type=click.Choice(list(TOOLS)))
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
@click.option("--root", type=click.Path(path_type=Path), default=Path("/"), hidden=True)
@click.option("--node", default="", hidden=True)
@click.pass_obj
def exec_(servers: Servers, tool: str, arguments: tuple[str, ...], root: Path, node: str) -> None:
    """Run ovn-nbctl or ovn-sbctl against this cluster.

    Passes the addresses of all database members and this host's TLS keys to the tool, which connects to the leader. The
    output and exit status are the tool's own. ovn-nbctl works only on central hosts. With --lab, the tool runs on the
    lab's first running central node.
    """
    if servers.lab:
        labs.central(servers.lab).exec(labs.command("db", "exec", tool, *arguments))

    layout = Layout(root)
    cluster = read_cluster_config(layout).cluster
    host = find_host(cluster, node_name(layout, node))
    database = Database[TOOLS[tool]]
    if database is Database.NB and not host.is_central:
        raise UserError(
            f"NB accepts connections only from central hosts, and {host.name} is not one",
            subject=host.name,
            hint=f"run the command on {cluster.centrals[0].name}",
        )
    program = shutil.which(tool)
    if program is None:
        raise UserError(f"{tool} is not installed on this host", subject=tool, hint="on Debian, install ovn-common")
    os.execv(program, [tool, *command_options(cluster, database, is_central=host.is_central), *arguments])
