"""Selects the lab of a `lab` command: --name, then --lab or OVENBIRD_LAB, then the only existing lab, then "demo"."""

from collections.abc import Callable
from typing import Any

import click

from ovenbird.cli.shell.completion import complete_labs, quietly
from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.servers import Servers
from ovenbird.model.errors import UserError
lazy from ovenbird_lab.lab.lab import Lab
lazy from ovenbird_lab.lab.state import names

DEFAULT = "demo"


def name_option[F: Callable[..., Any]](function: F) -> F:
    """Add the `--name` option to a command. It is passed as `name`, which is None if the option is absent."""
    return click.option(
        "--name",
        type=WORD,
        shell_complete=complete_labs,
        help="Name of the lab; optional if there is only one.  [env: OVENBIRD_LAB]",
    )(function)


def explicit_lab_name(name: str | None) -> str:
    """Return the lab name from `--name` or the global `--lab` option, or "" if neither is set."""
    context = click.get_current_context(silent=True)
    servers = context.find_object(Servers) if context else None
    return name or (servers.lab if servers else "")


def resolve_lab_name(name: str | None) -> str:
    """Return the name of the selected lab. Raises `UserError` if there are several and none was named."""
    if name := explicit_lab_name(name):
        return name
    have = names()
    if len(have) > 1:
        raise UserError(
            "there are several labs and none was selected",
            code="which_lab",
            hint=f"use --name with one of: {', '.join(have)}",
        )
    return have[0] if have else DEFAULT


def open_lab(name: str | None) -> Lab:
    """Open the selected lab. Raises `UserError` if it does not exist."""
    return Lab.open(resolve_lab_name(name))


def _lab_nodes(ctx: click.Context, _incomplete: str) -> list[str]:
    lab = Lab.open(resolve_lab_name(ctx.params.get("name") or ctx.find_root().params.get("lab")))
    return [*lab.nodes, lab.outside.name]


complete_lab_nodes = quietly(_lab_nodes)
