"""`ovenbird port connect|disconnect`, which talk only to the agent of this host."""

from pathlib import Path
from typing import Any

import click

from ovenbird.cli.shell.kinds import port_name
from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.output import emit, output_option, say
from ovenbird.client.containers import call_agent

DISCONNECT_S = 10.0

_port_argument = click.argument("name", type=WORD, callback=port_name)
_namespace_option = click.option(
    "--netns",
    "namespace",
    required=True,
    type=click.Path(path_type=Path, readable=False),
    metavar="PATH",
    help="The network namespace, such as /run/netns/NAME or /proc/PID/ns/net.",
)


@click.command(epilog="Example: ovenbird port connect web1 --netns /run/netns/web1")
@_port_argument
@_namespace_option
@click.option("--interface", type=WORD, default="eth0", show_default=True, help="Name of the new interface in it.")
@output_option
def connect(name: str, namespace: Path, interface: str, output: str) -> None:
    """Connect a network namespace on this host to a declared port.

    This creates an interface with the port's addresses, MTU and default routes, and waits until the port forwards. It
    needs only root on this host. The connection ends with the namespace.
    """
    found = call_agent("connect", {"port": name, "namespace": _for_agent(namespace), "interface": interface})
    if not found["forwards"]:
        say(f"warning: Port/{name} does not forward yet; see `ovenbird status`")
    emit(found, output, lambda: _described(found))


@click.command(epilog="Example: ovenbird port disconnect web1 --netns /run/netns/web1")
@_port_argument
@_namespace_option
@output_option
def disconnect(name: str, namespace: Path, output: str) -> None:
    """Disconnect a network namespace on this host from a port; the port is kept."""
    found = call_agent("disconnect", {"port": name, "namespace": _for_agent(namespace)}, wait_s=DISCONNECT_S)
    emit(found, output, lambda: f"{namespace} is not connected to Port/{name} any more")


def _for_agent(namespace: Path) -> str:
    """Return a path that means the same in another process. Its last part is a link that must not be followed."""
    return str(namespace.parent.resolve() / namespace.name)


def _described(found: dict[str, Any]) -> str:
    addresses = " and ".join(each["address"] for each in found["addresses"])
    lines = [f"Port/{found['port']} is connected as {found['interface']}, with {addresses}"]
    lines += [f"nameserver {server}" for server in found["dns"]]
    return "\n".join([*lines, f"search {found['domain']}"] if found["domain"] else lines)
