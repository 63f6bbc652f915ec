"""`ovenbird login` and `ovenbird context`: remote access from a machine that is not part of the cluster."""

import re
import sys
import time
from typing import Any

import click

from ovenbird.cli.shell import contexts
from ovenbird.cli.shell.completion import complete_contexts
from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.output import emit, output_option, say, table
from ovenbird.cli.shell.servers import Servers
from ovenbird.model.errors import Refused, UserError
from ovenbird.model.names import NAME_PATTERN
lazy from ovenbird.pki.tokens import read_login

STDIN = "-"


@click.command(epilog="Example: ovenbird login - < token")
@click.argument("token", required=False, default="")
@click.option(
    "--context",
    "name",
    type=WORD,
    default="",
    metavar="NAME",
    help="Name for the new context.  [default: the cluster's name]",
)
@output_option
@click.pass_obj
def login(servers: Servers, token: str, name: str, output: str) -> None:
    """Log in to a cluster from this machine.

    Get TOKEN by running `ovenbird access add` on a central host. Omit TOKEN to be prompted for it, or use - to read it
    from stdin; both keep it out of the shell history and the process list.

    The cluster becomes the current context. Commands use it unless you pass --server, --lab or --context, or run them
    on a central host.
    """
    if not token and sys.stdin.isatty():
        token = click.prompt("Token", hide_input=True, err=True)
    login_token = read_login(sys.stdin.read() if token in ("", STDIN) else token)
    name = name or servers.context or login_token.cluster
    if not re.fullmatch(NAME_PATTERN, name):
        raise UserError(f'"{name}" is not a valid context name', hint="use only a-z, 0-9, '-' and '.'")
    context = contexts.fetch(login_token)
    _check_free(name, context)
    contexts.store(name, context)
    contexts.choose(name)
    emit(
        _context_json(name, context),
        output,
        lambda: f"logged in to cluster {context.cluster} as {context.name} with role {context.role}",
    )
    say(f'access expires on {_day(context.expires_s)}; the current context is now "{name}"')


def _check_free(name: str, context: contexts.Context) -> None:
    """Raise Refused if a context with this name belongs to another cluster."""
    if name not in contexts.names():
        return
    existing = contexts.read(name)
    if existing.trusted != context.trusted and not set(existing.doors) & set(context.doors):
        hint = f"use `ovenbird login --context OTHER`, or run `ovenbird context remove {name}` first"
        raise Refused(f'context "{name}" belongs to another cluster', code="context_exists", subject=name, hint=hint)


@click.group()
def context() -> None:
    """Switch between the clusters that you have logged in to."""


@context.command("list", epilog="Example: ovenbird context list")
@output_option
def list_(output: str) -> None:
    """List your contexts; * marks the current one."""
    found = [_context_json(name, contexts.read(name)) for name in contexts.names()]
    rows = [
        [
            f"{one['context']}{' *' if one['chosen'] else ''}",
            *(one[key] for key in ("cluster", "name", "role")),
            _day(one["expires_s"]),
            ", ".join(one["central_hosts"]),
        ]
        for one in found
    ]
    headers = ["context", "cluster", "user", "role", "expires", "central hosts"]
    emit({"contexts": found}, output, lambda: table(headers, rows))


@context.command(epilog="Example: ovenbird context use blue")
@click.argument("name", type=WORD, shell_complete=complete_contexts)
def use(name: str) -> None:
    """Make NAME the current context."""
    contexts.choose(name)
    say(f"commands now use cluster {contexts.read(name).cluster}")


@context.command(epilog="Example: ovenbird context remove blue")
@click.argument("name", type=WORD, shell_complete=complete_contexts)
def remove(name: str) -> None:
    """Delete context NAME and its token from this machine.

    Other copies of the token remain valid. To revoke it, run `ovenbird access remove` on a central host.
    """
    contexts.remove(name)
    say(f"removed context {name}")


def _context_json(name: str, context: contexts.Context) -> dict[str, Any]:
    """Return a context as JSON, without its secret."""
    return {
        "context": name,
        "chosen": contexts.chosen() == name,
        "cluster": context.cluster,
        "name": context.name,
        "role": context.role,
        "expires_s": context.expires_s,
        "central_hosts": list(context.doors),
    }


def _day(at_s: int) -> str:
    return time.strftime("%Y-%m-%d", time.localtime(at_s))
