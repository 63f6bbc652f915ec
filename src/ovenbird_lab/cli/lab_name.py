"""Which lab a `lab` command means: --name, else --lab or OVENBIRD_LAB, else the only one there is, or "demo"."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeVar

import click

from ovenbird.cli.completion import complete_labs
from ovenbird.cli.servers import Servers
from ovenbird.cli.words import WORD
from ovenbird.model.errors import UserError

if TYPE_CHECKING:
    from ovenbird_lab.lab.lab import Lab

DEFAULT = "demo"
F = TypeVar("F", bound=Callable[..., Any])


def name_option(function: F) -> F:
    """Give a command the option `--name`, passed as `name` (None: not given)."""
    return click.option(
        "--name",
        type=WORD,
        envvar="OVENBIRD_LAB",
        shell_complete=complete_labs,
        help="Name of the lab; by default the only one there is.  [env: OVENBIRD_LAB]",
    )(function)


def explicit_lab_name(name: str | None) -> str:
    """Return the name that was given with the command or before it; "" when there is none."""
    context = click.get_current_context(silent=True)
    servers = context.find_object(Servers) if context else None
    return name or (servers.lab if servers else "")


def resolve_lab_name(name: str | None) -> str:
    """Return the name of the lab that is meant; raises `UserError` when several could be."""
    from ovenbird_lab.lab.state import names

    if name := explicit_lab_name(name):
        return name
    have = names()
    if len(have) > 1:
        raise UserError("several labs are here and none was named", code="which_lab", hint=f"--name: {', '.join(have)}")
    return have[0] if have else DEFAULT


def open_lab(name: str | None) -> Lab:
    """Return the lab that is meant; raises `UserError` when there is none."""
    from ovenbird_lab.lab.lab import Lab

    return Lab.open(resolve_lab_name(name))
