"""`ovenbird port attach|detach|list|exec|shell`."""

import os
import shlex
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import click

from ovenbird.cli.shell import labs
from ovenbird.cli.shell.completion import complete_attached, complete_hosts, complete_kind
from ovenbird.cli.shell.groups import SuggestingGroup, check_global_options, example_list
from ovenbird.cli.shell.kinds import port_name
from ovenbird.cli.shell.options import WORD, force_option
from ovenbird.cli.shell.output import WIDE, emit, output_option, say, wide_output_option, wrapped_table
from ovenbird.cli.shell.servers import Servers
from ovenbird.cli.status.wait import wait_for
from ovenbird.cli.status.workloads import guests, rows_of, workload_of, workloads
from ovenbird.cli.workloads.connect import connect, disconnect
from ovenbird.cli.workloads.inspect import capture, drops, top
from ovenbird.client.client import Client, path_to
from ovenbird.model.errors import Refused, Timeout, UserError
from ovenbird.process.waiting import attempts
lazy from ovenbird.agent.identity import node_name
lazy from ovenbird.model.layout import Layout

FLOWS_POLL_S = 0.1
CHASSIS_TIMEOUT_S = 10.0
"""How long to wait for the chassis. One that is down or unreachable must not fail every attachment."""


def wait_flows(client: Client, ports: Sequence[str], node: str, timeout_s: float, *, deadline: float) -> None:
    """Wait until SB binds the ports to the host, or raise `Timeout`. Then wait for the chassis; warn if any lag."""
    for port in ports:
        for _ in attempts(deadline - time.monotonic(), FLOWS_POLL_S):
            if client.get(path_to("objects", "Port", port))["host"] == node:
                break
        else:
            raise Timeout(
                f"Port/{port} is not up after {timeout_s:g} s",
                code="not_attached",
                evidence=f"its interface is on {node}, but SB does not show that ovn-controller has claimed it",
                hint="see `ovenbird status`",
            )
    # nb_cfg is incremented after the claim, so a chassis that confirms it has seen the claim.
    left_s = min(CHASSIS_TIMEOUT_S, max(0.0, deadline - time.monotonic()))
    if (realised := wait_for(client, None, left_s))["state"] != "done":
        say(f"warning: attached, but not reachable from every chassis yet: {realised['detail']}; see `ovenbird status`")


NAMESPACES = Path("/run/netns")


def exec_in_namespace(servers: Servers, port: str, command: list[str]) -> None:
    """Replace this process with a command in a port's namespace. Raises an error if that is not possible."""
    found = workload_of(servers.client(), port)
    if found is None:
        if guest := next((each for each in guests(servers.client()) if each["port"] == port), None):
            hint = f"run the command inside the guest, or `ovenbird check connectivity {shlex.quote(port)}`"
            raise UserError(f"Port/{port} is a guest on {guest['node']}, not a namespace", code="not_found", hint=hint)
        raise UserError(
            f"Port/{port} is not attached",
            code="not_found",
            hint=f"attach it with `ovenbird port attach {shlex.quote(port)} --node HOST`",
        )
    node, spec = str(found["node"]), found["spec"]
    if spec.get("type") != "namespace":
        raise Refused(
            f"Port/{port} is the interface {spec.get('interface')} on {node}, not a namespace",
            code="no_namespace",
            hint="use the console of the virtual machine or container behind that interface",
        )
    inside = ["ip", "netns", "exec", port, *command]
    if lab := servers.target_lab():
        labs.node(lab, node).exec(inside)
    if not _is_here(node, port):
        raise Refused(
            f"Port/{port} is on another host, {node}",
            code="elsewhere",
            hint=f"run this on that host: {shlex.join(inside)}",
        )
    if os.geteuid() != 0:
        raise UserError("entering a namespace requires root", hint=f"sudo {shlex.join(inside)}")
    os.execvp(inside[0], inside)


def _is_here(node: str, port: str) -> bool:
    return node_name(Layout(Path("/"))) == node and (NAMESPACES / port).exists()


POLL_S = 0.2


@click.group(cls=SuggestingGroup, commands=[connect, disconnect, top, drops, capture])
@click.pass_context
def port(ctx: click.Context) -> None:
    """Attach, detach and list workloads, and run commands in them."""
    check_global_options(ctx)


@port.command(
    epilog=example_list("ovenbird port attach vm1 vm2 --node n1", "ovenbird port attach v3 --node h3 --interface tap7")
)
@click.argument(
    "names",
    metavar="NAME...",
    nargs=-1,
    required=True,
    type=WORD,
    callback=port_name,
    shell_complete=complete_kind("Port"),
)
@click.option("--node", required=True, type=WORD, help="Host to attach the workload on.", shell_complete=complete_hosts)
@click.option(
    "--interface",
    type=WORD,
    metavar="IF",
    help="Bind this existing interface or tap device instead of creating a namespace.",
)
@click.option(
    "--static", is_flag=True, help="Configure the port's address in the namespace statically instead of using DHCP."
)
@click.option("--wait", "wait_", is_flag=True, help="Wait until the port is up and every chassis has its flows.")
@click.option(
    "--timeout", "timeout_s", default=30.0, show_default=True, metavar="SECONDS", help="Time limit for --wait."
)
@force_option
@output_option
@click.pass_obj
def attach(
    servers: Servers,
    names: tuple[str, ...],
    node: str,
    interface: str | None,
    static: bool,
    wait_: bool,
    timeout_s: float,
    force: bool,
    output: str,
) -> None:
    """Attach workloads to declared ports.

    Without --interface, the workload is a new network namespace on that host, with a veth interface, an address from
    DHCP and a default route.
    """
    if interface and static:
        raise click.UsageError("--static applies only to namespaces and cannot be used with --interface")
    if interface and len(names) > 1:
        raise click.UsageError("--interface takes exactly one port")
    spec = {"type": "interface" if interface else "namespace", "address": "static" if static else "dhcp"}
    if interface:
        spec["interface"] = interface
    client = servers.client()
    _require_declared(client, names)
    answers = []
    for name in names:
        body = {"port": name, "node": node, "spec": spec, "force": force}
        answers.append(client.post(path_to("attachments"), body))
        if not wait_:
            say(f"requested attachment of Port/{name} on {node}; the agent attaches it in the background")
    if wait_:
        deadline = time.monotonic() + timeout_s
        answers = [wait_attached(client, name, timeout_s, deadline=deadline) for name in names]
        wait_flows(client, names, node, timeout_s, deadline=deadline)
    data = answers[0] if len(answers) == 1 else {"attachments": answers}
    emit(data, output, lambda: as_table(answers))


def _require_declared(client: Client, names: tuple[str, ...]) -> None:
    """Check that all ports exist before attaching the first. For a single port, the API does that."""
    for name in names if len(names) > 1 else ():
        client.get(path_to("objects", "Port", name))


@port.command(epilog="Example: ovenbird port detach vm1 vm2")
@click.argument(
    "names", metavar="NAME...", nargs=-1, required=True, type=WORD, callback=port_name, shell_complete=complete_attached
)
@output_option
@click.pass_obj
def detach(servers: Servers, names: tuple[str, ...], output: str) -> None:
    """Detach workloads from their ports; the ports are kept."""
    client = servers.client()
    if len(names) > 1:
        attached = {one["port"] for one in client.get(path_to("attachments"))["attachments"]}
        if missing := [f"Port/{name}" for name in names if name not in attached]:
            verb = "is" if len(missing) == 1 else "are"
            raise UserError(f"{', '.join(missing)} {verb} not attached", code="not_found", hint="nothing was detached")
    answer: dict[str, Any] = {}
    for name in names:
        answer = client.delete(path_to("attachments", name))
    emit(answer, output, lambda: "\n".join(f"Port/{name} detached" for name in names))


@port.command("list", epilog=example_list("ovenbird port list", "ovenbird port list -o wide"))
@wide_output_option
@click.pass_obj
def list_(servers: Servers, output: str) -> None:
    """List the workloads with their host, state and addresses."""
    client = servers.client()
    found, unmanaged = workloads(client), guests(client)
    wide = output == WIDE
    shown = {"attachments": found, "guests": unmanaged}
    emit(shown, "table" if wide else output, lambda: as_table([*found, *unmanaged], wide=wide))


def as_table(found: list[dict[str, Any]], *, wide: bool = False) -> str:
    """Return one line per workload."""
    if not found:
        return "no workloads are attached"
    more = ["network", "interface"] if wide else []
    headers = ["port", "node", "type", "state", "address", "floating ip", *more, "detail"]
    return wrapped_table(headers, rows_of(found, wide=wide))


@port.command(
    "exec",
    context_settings={"ignore_unknown_options": True, "allow_interspersed_args": False},
    epilog="Example: ovenbird port exec vm1 -- ping -c3 172.16.0.254",
)
@click.argument("name", type=WORD, callback=port_name, shell_complete=complete_attached)
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
@click.pass_obj
def execute(servers: Servers, name: str, command: tuple[str, ...]) -> None:
    """Run a command in a workload's network namespace.

    The exit status is that of COMMAND.
    """
    words = list(command[1:] if command[0] == "--" else command)
    if not words:
        raise UserError("no command was given", hint=f"example: `ovenbird port exec {name} -- ip address`")
    exec_in_namespace(servers, name, words)


@port.command(epilog="Example: ovenbird port shell vm1")
@click.argument("name", type=WORD, callback=port_name, shell_complete=complete_attached)
@click.pass_obj
def shell(servers: Servers, name: str) -> None:
    """Open a shell in a workload's network namespace."""
    exec_in_namespace(servers, name, ["sh", "-c", "exec $(command -v bash || echo sh)"])


def wait_attached(client: Client, name: str, timeout_s: float, *, deadline: float | None = None) -> dict[str, Any]:
    """Return the attachment once its host reports it up. Raises Timeout with its last state."""
    for _ in attempts(timeout_s if deadline is None else deadline - time.monotonic(), POLL_S):
        one = workload_of(client, name) or {}
        status = one.get("status") or {}
        if status.get("state") == "attached":
            return one
    raise Timeout(
        f"Port/{name} is not up after {timeout_s:g} s",
        code="not_attached",
        evidence=f"{one.get('node', 'no host')}: {status.get('state', 'no report from the agent')}"
        + (f", {status['detail']}" if status.get("detail") else ""),
        hint="see `ovenbird status` and the agent's log on that host",
    )
