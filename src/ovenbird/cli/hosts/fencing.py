"""`ovenbird host fencing`."""

import asyncio
from pathlib import Path

import click

from ovenbird.cli.shell.completion import complete_kind
from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.output import emit, output_option
from ovenbird.model.errors import Refused, UserError
lazy from ovenbird.install.join import known_cluster
lazy from ovenbird.model.layout import Layout
lazy from ovenbird.pacemaker.fencing import configure_fencing as put
lazy from ovenbird.pacemaker.fencing import remove_fencing
lazy from ovenbird.plan.pacemaker.fencing import IPMI, IPMI_OPTIONS, Fence
lazy from ovenbird.plan.pacemaker.site import site_of


def _pairs(_ctx: click.Context, _param: click.Parameter, values: tuple[str, ...]) -> dict[str, str]:
    found = {}
    for value in values:
        key, equals, text = value.partition("=")
        if not (key and equals):
            raise click.BadParameter(f'"{value}" is not of the form NAME=VALUE, such as cipher=17')
        found[key] = text
    return found


@click.command(
    "fencing",
    epilog="Example: ovenbird host fencing h2 --address 10.1.0.2 --user ha --password-file /root/bmc-password",
)
@click.argument("host", type=WORD, shell_complete=complete_kind("Host"))
@click.option("--address", type=WORD, default="", help="Address of HOST's BMC.")
@click.option("--user", type=WORD, default="", help="BMC user that is allowed to power off HOST.")
@click.option(
    "--password-file",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="File that contains the BMC user's password.  [default: prompt]",
)
@click.option(
    "--agent", type=WORD, default="fence_ipmilan", show_default=True, help="Fence agent, from the fence-agents package."
)
@click.option(
    "--option",
    "options",
    multiple=True,
    callback=_pairs,
    metavar="NAME=VALUE",
    help="Option for the fence agent. Repeatable.",
)
@click.option("--remove", is_flag=True, help="Remove the fencing device for HOST.")
@output_option
def fence(
    host: str,
    address: str,
    user: str,
    password_file: Path | None,
    agent: str,
    options: dict[str, str],
    remove: bool,
    output: str,
) -> None:
    """Configure fencing (STONITH) of HOST through its BMC.

    This applies to central hosts with active-backup databases. It lets this host power off HOST before taking over from
    it; the command itself powers off nothing. Run it on each central host, naming the other one. The BMC is tested
    immediately, and nothing is changed if it does not respond.

    Fencing takes effect once every central host has a fencing device. From then on, no host takes over from one that
    may still be running.
    """
    layout = Layout()
    cluster = known_cluster(layout)
    if cluster is None or not cluster.is_active_backup:
        hint = "Raft prevents split brain by majority, so it needs no fencing"
        raise Refused("fencing applies only to clusters with active-backup databases", code="no_backups", hint=hint)
    site, own = site_of(cluster), layout.node_file.read_text().strip()
    if remove:
        had = asyncio.run(remove_fencing(site, own, host))
        emit(
            {"host": host, "removed": had},
            output,
            lambda: f"{host} {'no longer has a' if had else 'has no'} fencing device",
        )
        return
    if not (address and user):
        raise UserError("--address and --user of the BMC are required", code="usage", subject=host)
    password = password_file.read_text().strip() if password_file else _prompt_password(host)
    given = {
        "ip": address,
        "username": user,
        "password": password,
        **(IPMI_OPTIONS if agent == IPMI else {}),
        **options,
    }
    have = asyncio.run(put(site, own, Fence(host=host, agent=agent, options=given)))
    unfenced = sorted(site.hosts.keys() - have)
    result = {"host": host, "agent": agent, "address": address, "without_fence": unfenced}
    emit(result, output, lambda: f"this host can now fence {host}; {_next_step(unfenced)}")


def _prompt_password(host: str) -> str:
    return str(click.prompt(f"Password for the BMC of {host}", hide_input=True, err=True))


def _next_step(unfenced: list[str]) -> str:
    if unfenced:
        return (
            f"fencing takes effect once {', '.join(unfenced)} can be fenced too: run this command on another "
            "central host"
        )
    return "every central host now has a fencing device"
