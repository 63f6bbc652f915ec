"""`ovenbird port top`, `port drops` and `port capture`."""

import sys
from base64 import b64decode
from collections.abc import Mapping
from contextlib import ExitStack, closing
from typing import Any

import click

from ovenbird.cli.shell.completion import complete_kind
from ovenbird.cli.shell.groups import example_list
from ovenbird.cli.shell.kinds import port_name
from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.output import emit, output_option, say, table, visible
from ovenbird.cli.shell.servers import Servers
from ovenbird.client.client import path_to
from ovenbird.model.errors import Unavailable
from ovenbird.model.limits import MIB
lazy from ovenbird.client import capture as api

TIMEOUT_S = 50.0
_port_argument = click.argument("name", type=WORD, callback=port_name, shell_complete=complete_kind("Port"))


@click.command(epilog="Example: ovenbird port top --limit 5")
@click.option("--limit", type=click.IntRange(min=1), default=20, show_default=True, help="Number of workloads to show.")
@click.option(
    "--duration", "duration_s", type=click.IntRange(1, 10), default=1, show_default=True, help="Seconds to measure."
)
@output_option
@click.pass_obj
def top(servers: Servers, limit: int, duration_s: int, output: str) -> None:
    """List the workloads that send and receive the most."""
    answer = servers.client().get("/v1/traffic", query={"duration_s": str(duration_s)}, timeout_s=TIMEOUT_S)
    shown, headers = answer["ports"][:limit], ["port", "node", "sends", "receives", "packets/s", "drops"]
    emit({**answer, "ports": shown}, output, lambda: table(headers, list(map(_traffic_row, shown))))
    if more := len(answer["ports"]) - len(shown):
        say(f"and {more} more; --limit shows them")
    for host, why in answer["not_counted"].items():
        say(f"warning: the workloads on {host} are missing: {why}")


def _traffic_row(one: Mapping[str, Any]) -> list[Any]:
    rates = _rate(one["sent_bit_s"]), _rate(one["received_bit_s"])
    return [one["port"], one["node"], *rates, str(one["packets_s"]), str(one["sent_drops"] + one["received_drops"])]


def _rate(bit_s: int) -> str:
    factor, prefix = next((each for each in ((1e9, "G"), (1e6, "M")) if bit_s >= each[0]), (1e3, "k"))
    return f"{bit_s / factor:.1f} {prefix}bit/s"


@click.command(epilog="Example: ovenbird port drops db")
@_port_argument
@output_option
@click.pass_obj
def drops(servers: Servers, name: str, output: str) -> None:
    """Show the latest packets that a port's security groups have dropped.

    Only groups with `log_dropped: true` log them, at most 10 a second.
    """
    answer = servers.client().get(path_to("ports", name, "drops"), timeout_s=TIMEOUT_S)
    rows = [
        [one["at"], one["rule"], one["protocol"], _endpoint(one["source"]), _endpoint(one["destination"])]
        for one in answer["drops"]
    ]
    nothing = f"{answer['node']} has logged no drop at Port/{name}; only groups with `log_dropped: true` log them"
    emit(answer, output, lambda: table(["time", "rule", "protocol", "from", "to"], rows) if rows else nothing)


def _endpoint(end: Mapping[str, str]) -> str:
    name = end["name"] or end["address"]
    return f"{name} port {end['port']}" if end["port"] else name


@click.command(
    epilog=example_list(
        "ovenbird port capture web1 tcp port 80 -w web1.pcap", "ovenbird port capture web1 | tcpdump -nl -r -"
    )
)
@_port_argument
@click.argument("expression", metavar="[FILTER]...", nargs=-1)
@click.option(
    "-w",
    "--write",
    "file",
    type=click.Path(dir_okay=False, allow_dash=True),
    default="-",
    help="File to write.  [default: stdout]",
)
@click.option(
    "--duration",
    "duration_s",
    type=click.IntRange(1, 3600),
    default=60,
    show_default=True,
    help="Time limit in seconds.",
)
@click.option(
    "--size", "size_mib", type=click.IntRange(1, 10_000), default=100, show_default=True, help="Size limit in MiB."
)
@click.pass_obj
def capture(
    servers: Servers, name: str, expression: tuple[str, ...], file: str, duration_s: int, size_mib: int
) -> None:
    """Capture a port's packets in the pcap format.

    Runs tcpdump on the port's host until a limit is reached or you press Ctrl-C. FILTER is as in pcap-filter(7).
    It needs the role operate, and is recorded in the event log.
    """
    if file == "-" and sys.stdout.isatty():
        raise click.UsageError("the output is binary; pass -w FILE, or pipe it into `tcpdump -nl -r -`")
    client = servers.client()
    client.get("/v1/hosts")  # puts a server that responds first
    body = {"filter": " ".join(expression), "duration_s": duration_s, "size_bytes": size_mib * MIB}
    with closing(api.capture(client.servers[0], name, body)) as parts, ExitStack() as stack:
        part = next(parts)  # an error leaves an existing file as it is
        output = stack.enter_context(click.open_file(file, "wb", lazy=True))
        say(f"capturing Port/{name} for up to {duration_s} s")
        while not part["is_last"]:
            output.write(b64decode(part["data"]))
            output.flush()
            part = next(parts)
    if part["trouble"]:
        raise Unavailable(f"the capture has ended early: {visible(part['trouble'])}", code="not_inspected")
    say(visible(part["note"]) or "the time limit was reached")
