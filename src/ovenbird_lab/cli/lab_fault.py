"""`ovenbird lab fault`: inject faults into a lab and heal them.

Each command injects one fault and verifies that it took effect before it returns.
"""

from typing import Any
lazy import signal

import click

from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.output import emit, output_option, say, table
from ovenbird_lab.cli.lab_name import complete_lab_nodes, name_option, open_lab
lazy from ovenbird.model.errors import UserError
lazy from ovenbird.model.input.yaml import load
lazy from ovenbird_lab.drill.run.fault import UNAVAILABLE, make_fault, parameters
lazy from ovenbird_lab.lab.faults import KINDS, Fault, Kill, LinkDown, Partition, PowerOff, Stop, active
lazy from ovenbird_lab.lab.faults import heal as heal_all


@click.group(epilog="Example: ovenbird lab fault partition g1 --plane control; ovenbird lab fault heal")
def fault() -> None:
    """Inject faults into a lab and heal them."""


def _inject(wanted: Fault) -> None:
    wanted.inject()
    wanted.verify_injected()
    say(wanted.describe() + ("; heal with `ovenbird lab fault heal`" if wanted.stays else ""))


@fault.command(epilog="Example: ovenbird lab fault kill g1 ovs-vswitchd")
@name_option
@click.argument("node", type=WORD, shell_complete=complete_lab_nodes)
@click.argument("daemon")
@click.option("--signal", "number", type=click.Choice(["KILL", "TERM"]), default="KILL", show_default=True)
def kill(name: str | None, node: str, daemon: str, number: str) -> None:
    """Kill a daemon; the node's agent may restart it."""
    chosen = signal.Signals[f"SIG{number}"]
    _inject(Kill(lab=open_lab(name), node=node, daemon=daemon, number_of_signal=chosen))


@fault.command(epilog="Example: ovenbird lab fault stop c1 nb")
@name_option
@click.argument("node", type=WORD, shell_complete=complete_lab_nodes)
@click.argument("daemon")
def stop(name: str | None, node: str, daemon: str) -> None:
    """Freeze a daemon with SIGSTOP; its sockets stay open."""
    _inject(Stop(lab=open_lab(name), node=node, daemon=daemon))


@fault.command("power-off", epilog="Example: ovenbird lab fault power-off g1")
@name_option
@click.argument("node", type=WORD, shell_complete=complete_lab_nodes)
def power_off(name: str | None, node: str) -> None:
    """Power off a node: kill all its processes, keep its disk."""
    _inject(PowerOff(lab=open_lab(name), node=node))


@fault.command("power-on", epilog="Example: ovenbird lab fault power-on g1")
@name_option
@click.argument("node", type=WORD, shell_complete=complete_lab_nodes)
def power_on(name: str | None, node: str) -> None:
    """Boot a powered-off node and start its agent."""
    done = open_lab(name).power_on(node)
    say(f"{node} is powered on" if done else f"{node} was already powered on")


@fault.command("link-down", epilog="Example: ovenbird lab fault link-down g1 eth1")
@name_option
@click.argument("node", type=WORD, shell_complete=complete_lab_nodes)
@click.argument("interface")
def link_down(name: str | None, node: str, interface: str) -> None:
    """Take an interface's link down (no carrier).

    eth0 is the underlay, eth1 the uplink, eth3 a separate tunnel network, and eth4 the second member of a bond.
    """
    _inject(LinkDown(lab=open_lab(name), node=node, interface=interface))


@fault.command("link-up", epilog="Example: ovenbird lab fault link-up g1 eth1")
@name_option
@click.argument("node", type=WORD, shell_complete=complete_lab_nodes)
@click.argument("interface")
def link_up(name: str | None, node: str, interface: str) -> None:
    """Bring an interface's link back up."""
    found = open_lab(name)
    down = [each for each in active(found) if isinstance(each, LinkDown) and each.node == node]
    for each in [each for each in down if each.interface == interface] or [
        LinkDown(lab=found, node=node, interface=interface)
    ]:
        each.heal()
    say(f"the link on {interface} of {node} is up")


@fault.command("continue", epilog="Example: ovenbird lab fault continue c1 nb")
@name_option
@click.argument("node", type=WORD, shell_complete=complete_lab_nodes)
@click.argument("daemon", required=False, type=WORD)
def proceed(name: str | None, node: str, daemon: str | None) -> None:
    """Resume the frozen daemons of a node."""
    for each in active(open_lab(name)):
        if isinstance(each, Stop) and each.node == node and daemon in (None, each.daemon):
            each.heal()
            say(f"resumed {each.daemon} on {node}")


@fault.command(epilog="Example: ovenbird lab fault partition g1 --from g2 --direction in")
@name_option
@click.argument("nodes", nargs=-1, required=True, type=WORD, shell_complete=complete_lab_nodes)
@click.option(
    "--from", "peers", multiple=True, type=WORD, metavar="NODE", help="Partition only from this node; repeatable."
)
@click.option("--direction", type=click.Choice(["in", "out", "both"]), default="both", show_default=True)
@click.option(
    "--plane",
    type=click.Choice(["control", "data", "all"]),
    default="all",
    show_default=True,
    help="control: the databases' TCP ports; data: Geneve.",
)
def partition(name: str | None, nodes: tuple[str, ...], peers: tuple[str, ...], direction: str, plane: str) -> None:
    """Partition nodes from the others on the underlay.

    The given NODES form one side of the partition and can still reach each other.
    """
    lab = open_lab(name)
    _inject(Partition(lab=lab, nodes=nodes, peers=peers, direction=direction, plane=plane))  # type: ignore[arg-type]


@fault.command(epilog="Example: ovenbird lab fault inject loss g1 --set percent=5 --limit 60")
@name_option
@click.argument("kind")
@click.argument("nodes", nargs=-1, type=WORD, shell_complete=complete_lab_nodes)
@click.option(
    "--set",
    "settings",
    multiple=True,
    metavar="PARAMETER=VALUE",
    help="A parameter of the fault; see `lab fault kinds`.",
)
@click.option("--limit", "limit_s", type=float, metavar="SECONDS", help="Heal automatically after this time.")
def inject(
    name: str | None, kind: str, nodes: tuple[str, ...], settings: tuple[str, ...], limit_s: float | None
) -> None:
    """Inject any kind of fault, with an optional time limit."""
    values = {}
    for item in settings:
        key, found, value = item.partition("=")
        if not found:
            raise UserError(f"expected PARAMETER=VALUE, got: {item}")
        read, _ = load(value, item)
        values[key] = value.split(",") if key == "peers" else read[0].value if read else None
    wanted = make_fault(open_lab(name), kind, nodes, limit_s=limit_s, **values)
    wanted.inject()
    wanted.verify_injected()
    say(wanted.describe() + ("; heal with `ovenbird lab fault heal`" if wanted.stays else ""))


@fault.command(epilog="Example: ovenbird lab fault kinds -o json")
@output_option
def kinds(output: str) -> None:
    """List the kinds of fault and their parameters.

    Faults that cannot be injected are listed with the reason.
    """
    found: list[dict[str, Any]] = [
        {"kind": kind, "what": (cls.__doc__ or "").partition("\n")[0], "parameters": dict(parameters(kind))}
        for kind, cls in KINDS.items()
    ]
    rows = [
        [item["kind"], " ".join(f"{key}={value}" for key, value in item["parameters"].items()), item["what"]]
        for item in found
    ]
    rows += [[kind, "", f"not available: {reason}"] for kind, reason in UNAVAILABLE.items()]
    emit(
        {"kinds": found, "unavailable": dict(UNAVAILABLE)},
        output,
        lambda: table(("kind", "parameters", "description"), rows),
    )


@fault.command(epilog="Example: ovenbird lab fault heal g1")
@name_option
@click.argument("node", required=False, type=WORD, shell_complete=complete_lab_nodes)
def heal(name: str | None, node: str | None) -> None:
    """Heal all active faults, or those of one node."""
    healed = heal_all(open_lab(name), node=node or "")
    for each in healed:
        say(f"healed: {each.describe()}")
    if not healed:
        say("no fault is active")


@fault.command("list", epilog="Example: ovenbird lab fault list -o json")
@name_option
@output_option
def show(name: str | None, output: str) -> None:
    """List the active faults."""
    faults = active(open_lab(name))
    data = [{"id": each.number, "kind": each.kind, "limit_s": each.limit_s, **each.parameters()} for each in faults]
    rows = [[each.number, each.kind, each.describe()] for each in faults]
    emit({"faults": data}, output, lambda: table(("id", "kind", "fault"), rows) if rows else "no fault is active")
