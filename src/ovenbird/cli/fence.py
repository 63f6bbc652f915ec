"""`ovenbird fence`."""

from __future__ import annotations

import asyncio
from pathlib import Path

import click

from ovenbird.cli.completion import complete_kind
from ovenbird.cli.output import emit, output_option
from ovenbird.cli.words import WORD
from ovenbird.model.errors import Refused, UserError


def _pairs(_ctx: click.Context, _param: click.Parameter, values: tuple[str, ...]) -> dict[str, str]:
    found = {}
    for value in values:
        key, equals, text = value.partition("=")
        if not (key and equals):
            raise click.BadParameter(f'"{value}" is not of the form NAME=VALUE, such as cipher=17')
        found[key] = text
    return found


@click.command(epilog="Example: ovenbird fence h2 --address 10.1.0.2 --user ha --password-file /root/card")
@click.argument("host", type=WORD, shell_complete=complete_kind("Host"))
@click.option("--address", type=WORD, default="", help="Of HOST's management card.")
@click.option("--user", type=WORD, default="", help="Who may switch HOST off there.")
@click.option(
    "--password-file",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="Has that user's password.  [default: asked for]",
)
@click.option("--agent", type=WORD, default="fence_ipmilan", show_default=True, help="Other cards: see fence-agents.")
@click.option(
    "--option", "options", multiple=True, callback=_pairs, metavar="NAME=VALUE", help="Of that agent; repeat for more."
)
@click.option("--remove", is_flag=True, help="Switch HOST off no more.")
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
    """Let this host switch HOST off before it takes over.

    For central hosts with active-backup databases and management cards. Type it on each of them for the other one.
    The card is asked at once, and nothing changes if it does not answer. Once every central host has a fence, none
    takes over from another one that may still run.
    """
    from ovenbird.install.bootstrap import known_cluster
    from ovenbird.model.layout import Layout
    from ovenbird.pacemaker.fences import configure_fencing as put
    from ovenbird.pacemaker.fences import remove_fencing
    from ovenbird.plan.pacemaker.fences import IPMI, IPMI_OPTIONS, Fence
    from ovenbird.plan.pacemaker.site import site_of

    layout = Layout()
    cluster = known_cluster(layout)
    if cluster is None or not cluster.is_active_backup:
        hint = "with RAFT a majority decides, and nobody needs to be switched off"
        raise Refused("only hosts with active-backup databases have fences", code="no_backups", hint=hint)
    site, own = site_of(cluster), layout.node_file.read_text("utf-8").strip()
    if remove:
        had = asyncio.run(remove_fencing(site, own, host))
        emit({"host": host, "removed": had}, output, lambda: f"{host} has {'no fence any more' if had else 'no fence'}")
        return
    if not (address and user):
        raise UserError("--address and --user of the management card are needed", code="usage", subject=host)
    password = password_file.read_text("utf-8").strip() if password_file else _prompt_password(host)
    given = {
        "ip": address,
        "username": user,
        "password": password,
        **(IPMI_OPTIONS if agent == IPMI else {}),
        **options,
    }
    have = asyncio.run(put(site, own, Fence(host=host, agent=agent, options=given)))
    lacking = sorted(site.hosts.keys() - have)
    told = {"host": host, "agent": agent, "address": address, "without_fence": lacking}
    emit(told, output, lambda: f"{host} can be switched off from here; {_next_step(lacking)}")


def _prompt_password(host: str) -> str:
    return str(click.prompt(f"Password for {host}'s card", hide_input=True, err=True))


def _next_step(lacking: list[str]) -> str:
    if lacking:
        return f"fences count once {', '.join(lacking)} can be, too: type the same on another central host"
    return "every central host has a fence now"
