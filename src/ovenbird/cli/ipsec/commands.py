"""`ovenbird ipsec enable|disable`."""

from collections.abc import Mapping
from typing import Any

import click

from ovenbird.cli.shell.operations import run_operation
from ovenbird.cli.shell.output import emit, output_option
from ovenbird.cli.shell.servers import Servers

_dry_run = click.option("--dry-run", is_flag=True, help="Run the preflight checks and show the steps; change nothing.")


@click.group()
def ipsec() -> None:
    """Turn the encryption of tunnels on or off.

    Both commands run without interrupting traffic, and continue if the terminal closes. `ovenbird status` shows the
    result. See `ovenbird docs encrypt-tunnels`.
    """


@ipsec.command(epilog="Example: ovenbird ipsec enable --dry-run")
@_dry_run
@click.option("--force", is_flag=True, help="Proceed although running guests may still have a larger MTU.")
@output_option
@click.pass_obj
def enable(servers: Servers, dry_run: bool, force: bool, output: str) -> None:
    """Encrypt all tunnels between hosts with IPsec.

    Every gateway and compute host needs strongSwan and the kernel datapath. The underlay must pass ESP and UDP port
    6668, and packets of 37 bytes more than underlay_mtu. All of this is checked first.
    """
    body = {"dry_run": dry_run, "force": force}
    result = run_operation(servers.client(), "/v1/ipsec/enable", body)
    emit(result, output, lambda: _as_text(result))


@ipsec.command(epilog="Example: ovenbird ipsec disable")
@_dry_run
@click.option(
    "--force", is_flag=True, help="Skip hosts that are not reporting. Their tunnels fail until their agents are back."
)
@output_option
@click.pass_obj
def disable(servers: Servers, dry_run: bool, force: bool, output: str) -> None:
    """Return all tunnels to plaintext, and stop strongSwan.

    This also works while hosts have no keys.
    """
    result = run_operation(servers.client(), "/v1/ipsec/disable", {"dry_run": dry_run, "force": force})
    emit(result, output, lambda: _as_text(result))


def _as_text(result: Mapping[str, Any]) -> str:
    if "steps" not in result:
        return str(result["text"])
    return "\n  ".join(
        (result["text"].partition(":")[0] + ":", *result["steps"])
    )  # the server's line breaks are escaped
