"""`ovenbird lab`: create a complete cluster on this machine, inspect its nodes, and remove it."""

import os
import subprocess
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import click

from ovenbird.cli.shell.completion import complete_labs
from ovenbird.cli.shell.groups import example_list
from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.output import emit, output_option, say, table, wrapped_table
from ovenbird.model.errors import Refused, UserError
from ovenbird.model.input.text import decoded
from ovenbird.process.daemons.pidfd import require_pidfd
from ovenbird_lab.cli.lab_fault import fault
from ovenbird_lab.cli.lab_name import (
    DEFAULT,
    complete_lab_nodes,
    explicit_lab_name,
    name_option,
    open_lab,
    resolve_lab_name,
)
lazy from ovenbird_lab.lab.faults import active
lazy from ovenbird_lab.lab.lab import Lab, remove
lazy from ovenbird_lab.lab.node import ALIASES, Node
lazy from ovenbird_lab.lab.readiness import wait_ready
lazy from ovenbird_lab.lab.spec import from_yaml, sized
lazy from ovenbird_lab.lab.state import StateFile, names
lazy from ovenbird_lab.lab.topology import LabSpec

NEWER = "created by a newer version of Ovenbird"


@click.group(epilog="Example: ovenbird lab up && ovenbird status")
def lab() -> None:
    """Run a whole cluster on this machine."""
    require_pidfd()


lab.add_command(fault)


@lab.command(epilog="Example: ovenbird lab up --name big --gateways 3 --computes 4")
@click.argument("lab_name", metavar="[NAME]", required=False, type=WORD, shell_complete=complete_labs)
@click.option("--name", type=WORD, help="Name of the lab.  [default: demo]")
@click.option(
    "--central", type=click.IntRange(0, 5), default=None, help="Number of central nodes: 1, 3 or 5.  [default: 3]"
)
@click.option("--gateways", type=click.IntRange(0, 50), default=None, help="Number of gateway nodes.  [default: 2]")
@click.option("--computes", type=click.IntRange(0, 50), default=None, help="Number of compute nodes.  [default: 2]")
@click.option(
    "--timers",
    type=click.Choice(["conservative", "normal", "fast"]),
    default=None,
    help="How quickly a gateway failure is detected.  [default: normal]",
)
@click.option(
    "--databases",
    type=click.Choice(["raft", "active-backup"]),
    default=None,
    help="Database mode; active-backup uses two central nodes under Pacemaker.  [default: raft]",
)
@click.option(
    "--cluster-file",
    is_flag=True,
    help="Configure the nodes with a static cluster file instead of `ovenbird init` and `ovenbird join`.",
)
@click.option(
    "--file",
    "file",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Lab file that defines a custom topology.",
)
@click.option("--wait/--no-wait", default=True, show_default=True, help="Wait until the cluster is healthy.")
@click.option("--timeout", "timeout_s", type=float, default=60.0, show_default=True, help="Seconds to wait.")
def up(
    lab_name: str | None,
    name: str | None,
    central: int | None,
    gateways: int | None,
    computes: int | None,
    timers: str | None,
    databases: str | None,
    cluster_file: bool,
    file: Path | None,
    wait: bool,
    timeout_s: float,
) -> None:
    """Create a lab, or repair an existing one.

    The cluster is built with `ovenbird init` and `ovenbird join`, as on real hosts. On an existing lab, the command
    starts whatever is not running, joins nodes that are not in the cluster, and reports what it did.
    """
    name = explicit_lab_name(_one_name(lab_name, name)) or DEFAULT
    require_root()
    started = time.monotonic()

    def progress(line: str) -> None:
        say(f"{time.monotonic() - started:5.1f} s  {line}")

    sizes = {"central": central, "gateways": gateways, "computes": computes, "timers": timers, "databases": databases}
    given = {key: value for key, value in sizes.items() if value is not None}
    spec = _requested_spec(name, given | ({"cluster_file": True} if cluster_file else {}), file)
    made = Lab.create(spec, progress=progress)
    if wait:
        wait_ready(made, timeout_s=timeout_s, progress=progress)
    progress(f"lab {made.name} is {'ready' if wait else 'started (not waiting until it is ready)'}")


def _requested_spec(name: str, sizes: dict[str, Any], file: Path | None) -> LabSpec:
    """Return the topology that the options request. Without options, an existing lab keeps its topology."""
    if file is not None:
        if sizes:
            raise UserError(
                "--file cannot be combined with the size, timer, database or cluster file options",
                hint="set these values in the lab file",
            )
        return from_yaml(decoded(file.read_bytes(), str(file)), name=name, file=str(file))
    existing = None if sizes else StateFile(name).read()
    return existing.spec if existing is not None else sized(name, **sizes)


@lab.command(epilog=example_list("ovenbird lab down demo", "ovenbird lab down --all"))
@click.argument("lab_names", metavar="[NAME]...", nargs=-1, type=WORD, shell_complete=complete_labs)
@name_option
@click.option("--all", "every", is_flag=True, help="Remove every lab on this machine.")
def down(lab_names: tuple[str, ...], name: str | None, every: bool) -> None:
    """Remove a lab.

    This removes its processes, namespaces, links, mounts and files. The command is idempotent.
    """
    if every and lab_names:
        raise click.UsageError("specify NAME or --all, not both")
    wanted = lab_names if len(lab_names) > 1 else ()
    one = None if every or wanted else _one_name(next(iter(lab_names), None), name)
    require_root()
    for each in names() if every else wanted or [resolve_lab_name(one)]:
        say(f"lab {each} was removed" if remove(each) else f"there is no lab {each}")


def _one_name(argument: str | None, option: str | None) -> str | None:
    """Return the lab name from the argument or the option. Raises `UsageError` if both are given and differ."""
    if argument and option and argument != option:
        raise click.UsageError(f"conflicting lab names: {argument} and {option}")
    return argument or option


@lab.command("list", epilog="Example: ovenbird lab list")
@output_option
def list_(output: str) -> None:
    """List the labs on this machine."""
    found = _labs()
    data = [
        {"name": name, "nodes": len(one.nodes), "up": sum(node.is_up for node in one.nodes.values())}
        if one
        else {"name": name, "nodes": None, "up": None}
        for name, one in found.items()
    ]
    rows = [[one["name"], NEWER if one["nodes"] is None else f"{one['up']} of {one['nodes']} nodes"] for one in data]
    emit({"labs": data}, output, lambda: table(["lab", "up"], rows) if rows else "there are no labs")


@lab.command(epilog="Example: ovenbird lab ps -o json")
@name_option
@output_option
def ps(name: str | None, output: str) -> None:
    """List the nodes of one lab, or of all labs."""
    one = explicit_lab_name(name)
    found = {one: Lab.open(one)} if one else _labs()
    rows = [row for each in found.values() if each for row in _rows(each)]
    for other in (name for name, each in found.items() if each is None):
        say(f"lab {other}: {NEWER}")
    headers = ("lab", "node", "state", "pid", "address", "roles", "processes", "faults")

    def render() -> str:
        return wrapped_table(headers, [[_cell(key, row[key]) for key in headers] for row in rows])

    emit({"nodes": rows}, output, render)


def _cell(key: str, value: Any) -> Any:
    """Format a table cell. Only the first of several addresses is shown; `-o json` has all of them."""
    if key == "address":
        first, *others = str(value).split(",")
        return f"{first} +{len(others)}" if others else first
    return {"roles": "+", "faults": ", "}[key].join(value) if key in ("roles", "faults") else value


def _labs() -> dict[str, Lab | None]:
    """Return the labs on this machine by name, with None for a lab that a newer version created."""
    found: dict[str, Lab | None] = {}
    for name in names():
        with suppress(Refused):
            if StateFile(name).read() is None:
                continue
            found[name] = Lab.open(name)
        found.setdefault(name, None)
    return found


def _rows(found: Lab) -> list[dict[str, Any]]:
    faults = active(found)
    return [
        {
            "lab": found.name,
            "node": node.name,
            "state": "up" if node.is_up else "off",
            "pid": node.init.pid if node.init else None,
            "address": _address(found, node),
            "roles": sorted(role.value for role in node.spec.roles) if node.spec else [],
            "processes": len(node.processes()),
            "faults": [fault.describe() for fault in faults if fault.concerns(node.name)],
        }
        for node in (*found.nodes.values(), found.outside)
    ]


def _address(found: Lab, node: Node) -> str:
    if node.spec is not None:
        return node.address
    return ",".join(item.address + (f" vlan {item.vlan}" if item.vlan else "") for item in found.spec.outside)


@lab.command(
    "exec",
    context_settings={"ignore_unknown_options": True, "allow_interspersed_args": False},
    epilog="Example: ovenbird lab exec c1 -- ovn-nbctl --no-leader-only show",
)
@name_option
@click.argument("node", type=WORD, shell_complete=complete_lab_nodes)
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
def execute(name: str | None, node: str, command: tuple[str, ...]) -> None:
    """Run a command in a node and return its exit status."""
    # click stops parsing options at NODE, so the customary "--" is still in the arguments.
    words = list(command[1:] if command[0] == "--" else command)
    if not words:
        raise UserError("no command was given", hint="for example: `ovenbird lab exec c1 -- ip address`")
    open_lab(name).node(node).exec(words)


@lab.command(epilog="Example: ovenbird lab shell g1")
@name_option
@click.argument("node", type=WORD, shell_complete=complete_lab_nodes)
def shell(name: str | None, node: str) -> None:
    """Open a shell in a node."""
    open_lab(name).node(node).exec(["bash"] if Path("/bin/bash").exists() else ["sh"])


@lab.command(epilog="Example: ovenbird lab logs g1 ovn-controller -f")
@name_option
@click.argument("node", type=WORD, shell_complete=complete_lab_nodes)
@click.argument("daemon", required=False)
@click.option("-f", "--follow", is_flag=True, help="Follow the log as it grows.")
@click.option("-n", "--lines", type=click.IntRange(1), default=50, show_default=True, help="Number of lines to show.")
def logs(name: str | None, node: str, daemon: str | None, follow: bool, lines: int) -> None:
    """Show a daemon's log.

    This also works for a node that is powered off. Without DAEMON, list the node's logs.
    """
    found = open_lab(name).node(node).logs()
    if daemon is None:
        for key, path in found.items():
            click.echo(f"{key:20} {path}")
        return
    key = ALIASES.get(daemon, daemon)
    if key not in found:
        raise UserError(
            f"{node} has no log for {daemon}", subject=node, hint=f"available logs: {', '.join(found) or 'none'}"
        )
    arguments = ["tail", "-n", str(lines), *(["-F"] if follow else []), str(found[key])]
    raise SystemExit(subprocess.call(arguments))  # with --follow, runs until interrupted


def require_root() -> None:
    """Raise `UserError` unless this process runs as root."""
    if os.geteuid() != 0:
        raise UserError("labs use namespaces and require root", hint="run the command as root")
