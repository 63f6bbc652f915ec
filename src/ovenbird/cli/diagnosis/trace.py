"""`ovenbird trace`."""

from collections.abc import Mapping
from typing import Any

import click

from ovenbird.cli.shell.completion import complete_kind
from ovenbird.cli.shell.groups import example_list
from ovenbird.cli.shell.kinds import kind_of
from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.output import emit, output_option, say, wrapped_table
from ovenbird.cli.shell.servers import Servers
from ovenbird.client.client import path_to
from ovenbird.model.errors import Degraded, Down, UserError

REQUEST_TIMEOUT_S = 610.0
"""The server ends a trace much sooner unless ovn-trace is working."""
EXIT = {"arrives": 0, "leaves": 0, "unknown": Degraded.exit_status, "dropped": Down.exit_status}
COLOURS = {"arrives": "green", "leaves": "green", "unknown": "yellow", "dropped": "red"}
L4_PORT = click.IntRange(1, 65535)


@click.command(epilog=example_list("ovenbird trace vm1 8.8.8.8 --tcp 443", "ovenbird trace 192.0.2.7 fip/web --tcp 80"))
@click.argument("source", type=WORD, metavar="FROM", shell_complete=complete_kind("Port"))
@click.argument("target", type=WORD, metavar="TO", shell_complete=complete_kind("Port"))
@click.option("--tcp", type=L4_PORT, metavar="PORT", help="Trace a TCP connection to this port.")
@click.option("--udp", type=L4_PORT, metavar="PORT", help="Trace a UDP packet to this port.")
@click.option("--icmp", is_flag=True, help="Trace a ping. This is the default.")
@click.option("--raw", is_flag=True, help="Print the raw output of ovn-trace.")
@output_option
@click.pass_context
def trace(
    ctx: click.Context,
    source: str,
    target: str,
    tcp: int | None,
    udp: int | None,
    icmp: bool,
    raw: bool,
    output: str,
) -> None:
    """Trace a packet's path and show where and why it is dropped.

    FROM is a port or an external address. TO is a port, floating IP, load balancer, router or any address. No packet is
    sent: the command follows OVN's logical flows, and checks that the hosts on the path are up.

    Ports and routers of other systems, such as Neutron, can be given by name, ID or address.

    Exits with 0 if the packet is delivered or leaves for an external network, 4 if a router has not yet resolved the
    next hop's MAC address, and 5 if the packet is dropped.
    """
    if (tcp is not None) + (udp is not None) + icmp > 1:
        raise click.UsageError("--tcp, --udp and --icmp are mutually exclusive", ctx)
    servers: Servers = ctx.obj
    query = {"from": endpoint_name(source), "to": endpoint_name(target), "raw": "1" if raw else ""}
    if tcp or udp:
        query |= {"protocol": "tcp" if tcp else "udp", "port": str(tcp or udp)}
    answer = servers.client().get(path_to("trace"), query=query, timeout_s=REQUEST_TIMEOUT_S)
    emit(answer, output, lambda: "\n".join(answer["raw"]) if raw else as_text(answer))
    for warning in answer["warnings"]:
        say(f"warning: {warning}")
    ctx.exit(EXIT[answer["verdict"]])


def endpoint_name(text: str) -> str:
    """Return an endpoint with its kind spelled in full: fip/web becomes FloatingIP/web."""
    kind, slash, name = text.partition("/")
    if not slash:
        return text
    if not name or name.isdecimal():
        raise UserError(
            f"{text} is neither an object name nor a single address", hint="give one address without a prefix length"
        )
    return f"{kind_of(kind)}/{name}"


def as_text(answer: Mapping[str, Any]) -> str:
    """Return the trace as text."""
    verdict, why = answer["verdict"], answer["why"]
    head = click.style(verdict.upper(), fg=COLOURS[verdict], bold=True)
    lines = [f"{head}  {answer['protocol']} from {answer['from']} to {answer['to']}"]
    if why:
        lines += [f"  {why['message']}", *([f"  ({why['hint']})"] if why["hint"] else [])]
    rows = [[hop["object"], hop["host"], "; ".join(hop["notes"])] for hop in answer["hops"]]
    if rows and verdict == "dropped":
        rows[-1][-1] = "; ".join(filter(None, (rows[-1][-1], click.style("dropped here", fg=COLOURS[verdict]))))
    if rows:
        lines += ["", wrapped_table(["object", "host", "action"], rows)]
    return "\n".join(lines)
