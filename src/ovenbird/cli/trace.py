"""`ovenbird trace`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import click

from ovenbird.cli.completion import complete_kind
from ovenbird.cli.kinds import kind_of
from ovenbird.cli.output import emit, output_option, say
from ovenbird.cli.servers import Servers
from ovenbird.cli.tables import wrapped_table
from ovenbird.cli.words import WORD
from ovenbird.client.client import path_to
from ovenbird.model.errors import Degraded, Down, UserError

REQUEST_TIMEOUT_S = 60.0
EXIT = {"arrives": 0, "leaves": 0, "unknown": Degraded.exit_status, "dropped": Down.exit_status}
COLOURS = {"arrives": "green", "leaves": "green", "unknown": "yellow", "dropped": "red"}
L4_PORT = click.IntRange(1, 65535)


@click.command(epilog="Examples: ovenbird trace vm1 8.8.8.8 --tcp 443 · ovenbird trace 192.0.2.7 fip/web --tcp 80")
@click.argument("source", type=WORD, metavar="FROM", shell_complete=complete_kind("Port"))
@click.argument("target", type=WORD, metavar="TO", shell_complete=complete_kind("Port"))
@click.option("--tcp", type=L4_PORT, metavar="PORT", help="A TCP connection to this port.")
@click.option("--udp", type=L4_PORT, metavar="PORT", help="A UDP packet to this port.")
@click.option("--icmp", is_flag=True, help="A ping; this is meant without --tcp and --udp.")
@click.option("--raw", is_flag=True, help="Print what OVN's own tracer says, table by table.")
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
    """Tell the way of a packet, and where and by what it is dropped.

    FROM is a port or an address outside, TO a port, a floating IP, a load balancer, a router or any address. Nothing is
    sent: OVN's tables are followed, and the hosts that work through them must live. Exits with 0 when the packet
    arrives or leaves for outside, 4 when a router has yet to learn who has the next address, 5 when it is dropped.
    """
    if (tcp is not None) + (udp is not None) + icmp > 1:
        raise click.UsageError("--tcp, --udp and --icmp are different packets: give one", ctx)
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
    """Return an end with its kind as it is declared: fip/web is FloatingIP/web."""
    kind, slash, name = text.partition("/")
    if not slash:
        return text
    if not name or name.isdecimal():
        raise UserError(f"{text} is no name, and no single address", hint="give one address without a prefix length")
    return f"{kind_of(kind)}/{name}"


def as_text(answer: Mapping[str, Any]) -> str:
    """Return the way for people."""
    verdict, why = answer["verdict"], answer["why"]
    head = click.style(verdict.upper(), fg=COLOURS[verdict], bold=True)
    lines = [f"{head}  {answer['protocol']} from {answer['from']} to {answer['to']}"]
    if why:
        lines += [f"  {why['message']}", *([f"  ({why['hint']})"] if why["hint"] else [])]
    rows = [[hop["object"], hop["host"], "; ".join(hop["notes"])] for hop in answer["hops"]]
    if rows and verdict == "dropped":
        rows[-1][-1] = "; ".join(filter(None, (rows[-1][-1], click.style("dropped here", fg=COLOURS[verdict]))))
    if rows:
        lines += ["", wrapped_table(["through", "on", "what happens"], rows)]
    return "\n".join(lines)
