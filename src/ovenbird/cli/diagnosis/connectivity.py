"""`ovenbird check connectivity`."""

from collections.abc import Mapping
from typing import IO, Any
lazy from xml.etree import ElementTree

import click

from ovenbird.cli.diagnosis.trace import L4_PORT, endpoint_name
from ovenbird.cli.shell.completion import complete_attached
from ovenbird.cli.shell.groups import example_list
from ovenbird.cli.shell.kinds import port_name
from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.output import emit, output_option, say, wrapped_table
from ovenbird.cli.shell.servers import Servers
from ovenbird.client.client import path_to
from ovenbird.model.errors import Degraded, Unavailable

REQUEST_TIMEOUT_S = 300.0
FAILED = ("silent", "small")
RESULT_TEXTS = {
    "answered": "ok",
    "arrived": "delivered; no reply (normal for UDP)",
    "closed": "reachable; port closed",
    "refused": "blocked by a security group",
    "sent": "sent; no reply (normal for UDP)",
    "silent": "NO REPLY",
    "small": "ONLY SMALL PACKETS",
    "unknown": "unknown: no report from its host",
    None: "",
}


@click.command(
    epilog=example_list("ovenbird check connectivity --list", "ovenbird check connectivity vm1 --to 9.9.9.9 --udp 53")
)
@click.argument("ports", metavar="[PORT]...", nargs=-1, type=WORD, callback=port_name, shell_complete=complete_attached)
@click.option("--tcp", type=L4_PORT, metavar="PORT", help="Open TCP connections to this port instead of pinging.")
@click.option("--udp", type=L4_PORT, metavar="PORT", help="Send UDP datagrams to this port instead of pinging.")
@click.option(
    "--to", type=WORD, help="Probe only this destination: an address, port, floating IP, load balancer or router."
)
@click.option(
    "--junit",
    type=click.File("w", encoding="utf-8"),
    metavar="FILE",
    help="Also write the results to FILE as JUnit XML.",
)
@click.option("--list", "is_list", is_flag=True, help="List the probes without sending them.")
@output_option
@click.pass_context
def connectivity(
    ctx: click.Context,
    ports: tuple[str, ...],
    tcp: int | None,
    udp: int | None,
    to: str | None,
    junit: IO[str] | None,
    is_list: bool,
    output: str,
) -> None:
    """Test connectivity between workloads with real packets.

    Workloads ping each other and the external network, over IPv4 and IPv6, with small and full-MTU packets. The cause
    of each failure is reported. Packets are injected at the workloads' switch ports, so nothing runs inside the
    workloads and nothing is left behind.

    Without PORT, up to 30 workloads are chosen to cover every network and host. With --tcp or --udp, external addresses
    are probed only if you name one with --to.

    Exits with 0 if every probe succeeds or is blocked by a security group, 4 if a probe fails, and 69 if a host does
    not report and nothing else fails.
    """
    if tcp and udp:
        raise click.UsageError("--tcp and --udp are mutually exclusive", ctx)
    servers: Servers = ctx.obj
    body = {
        "ports": list(ports),
        "tcp": tcp or 0,
        "udp": udp or 0,
        "to": endpoint_name(to) if to else "",
        "dry_run": is_list,
    }
    answer = servers.client().post(path_to("connectivity"), body, timeout_s=REQUEST_TIMEOUT_S)
    if junit is not None:
        junit.write(as_junit(answer))
    emit(answer, output, lambda: as_text(answer, is_sized=not (tcp or udp)))
    if answer["workloads"] < answer["attached"] and not ports:
        say(f"tested {answer['workloads']} of {answer['attached']} workloads; name other ports to test them")
    for port, why in answer["left_out"].items():
        say(f"Port/{port} was not tested: {why or 'its host has not attached it yet'}")
    for message in answer.get("without_keys", ()):
        say(message)
    states = {"unknown"} if answer["left_out"] else set()
    states |= {ping["state"] for ping in answer["pings"]}
    ctx.exit(Degraded.exit_status if states & set(FAILED) else Unavailable.exit_status if "unknown" in states else 0)


def as_junit(answer: Mapping[str, Any]) -> str:
    """Return the probes as JUnit test cases for CI systems."""
    failed = sum(ping["state"] in FAILED for ping in answer["pings"])
    about = {
        "name": f"connectivity of {answer['cluster']}",
        "tests": str(len(answer["pings"])),
        "failures": str(failed),
    }
    suite = ElementTree.Element("testsuite", about)
    for ping in answer["pings"]:
        name = {"classname": ping["about"], "name": f"{ping['from']} to {ping['to']}"}
        case, result = ElementTree.SubElement(suite, "testcase", name), RESULT_TEXTS[ping["state"]]
        if ping["state"] in FAILED:
            why = ping["why"] or {"message": "", "hint": ""}
            ElementTree.SubElement(case, "failure", message=result).text = f"{why['message']} {why['hint']}".strip()
        elif ping["state"] in ("refused", "unknown", None):
            ElementTree.SubElement(case, "skipped", message=result)
    return ElementTree.tostring(suite, encoding="unicode", xml_declaration=True)


def as_text(answer: Mapping[str, Any], *, is_sized: bool) -> str:
    """Return the probes as a table, followed by the cause of each failure."""
    if not answer["pings"]:
        return "there are no attached workloads to send probes from"
    columns = {"path": "about", "from": "from", "host": "host", "to": "to", **({"bytes": "bytes"} if is_sized else {})}
    rows = [[*(ping[each] for each in columns.values()), RESULT_TEXTS[ping["state"]]] for ping in answer["pings"]]
    lines = [wrapped_table([*columns, "result"], rows)]
    for ping in answer["pings"]:
        if ping["why"] and ping["state"] in FAILED:
            lines += ["", f"{ping['from']} to {ping['to']}: {ping['why']['message']}"]
            lines += [f"  ({ping['why']['hint']})"] if ping["why"]["hint"] else []
    return "\n".join(lines)
