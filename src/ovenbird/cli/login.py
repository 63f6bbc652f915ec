"""`ovenbird login` and `ovenbird context`: working with clusters from a machine that is no part of them."""

from __future__ import annotations

import re
import sys
import time
from typing import TYPE_CHECKING, Any

import click

from ovenbird.cli import contexts
from ovenbird.cli.completion import complete_contexts
from ovenbird.cli.output import emit, output_option, say, table
from ovenbird.cli.servers import Servers
from ovenbird.cli.words import WORD
from ovenbird.model.errors import Refused, UserError
from ovenbird.model.names import NAME_PATTERN

if TYPE_CHECKING:
    from ovenbird.pki.login_token import LoginToken

STDIN = "-"
REQUEST_TIMEOUT_S = 10.0


@click.command(epilog="Example: ovenbird login - < token")
@click.argument("token", required=False, default="")
@click.option(
    "--context", "name", type=WORD, default="", metavar="NAME", help="Its name here; that of the cluster unless given."
)
@output_option
@click.pass_obj
def login(servers: Servers, token: str, name: str, output: str) -> None:
    """Work with a cluster from this machine.

    TOKEN is what `ovenbird access add` has printed on a central host. Without it you are asked for it; - reads it from
    stdin, where neither the shell's history nor other users of this machine see it.

    From then on all commands ask that cluster, unless --server, --lab or --context say otherwise, or this is a central
    host.
    """
    from ovenbird.pki.login_token import read_login

    if not token and sys.stdin.isatty():
        token = click.prompt("Token", hide_input=True, err=True)
    told = read_login(sys.stdin.read() if token in ("", STDIN) else token)
    name = name or servers.context or told.cluster
    if not re.fullmatch(NAME_PATTERN, name):
        raise UserError(f'"{name}" cannot be the name of a context', hint="a-z, 0-9, '-' and '.' may be in it")
    context = _fetch_context(told)
    _check_free(name, context)
    contexts.store(name, context)
    contexts.choose(name)
    emit(
        _context_json(name, context), output, lambda: f"{context.name} may {context.role} in cluster {context.cluster}"
    )
    say(f'until {_day(context.expires_s)}; commands now ask it (context "{name}")')


def _fetch_context(told: LoginToken) -> contexts.Context:
    """Return the context as the cluster tells it, once it has proven to be the token's."""
    import hashlib
    import ssl

    from ovenbird.client.client import Client
    from ovenbird.client.remote import RemoteServer

    def known(trusted: str) -> str:
        """Return those of an authority's certificates that the token names."""
        found = re.findall(r"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----\n?", trusted)
        return "".join(
            one for one in found if hashlib.sha256(ssl.PEM_cert_to_DER_cert(one)).hexdigest() in told.authorities
        )

    anybody = Client([RemoteServer(address) for address in told.doors])
    answers = (str(one.get("trusted", "")) for one in anybody.get_each("/v1/trusted", timeout_s=REQUEST_TIMEOUT_S))
    trusted = next(filter(None, map(known, answers)), "")
    if not trusted:
        raise UserError(
            f"the hosts at {', '.join(told.doors)} are not of this token's cluster, or have another authority now",
            code="another_cluster",
            subject=told.cluster,
            hint=f"`ovenbird access add {told.name}` on a central host prints a new token",
        )
    first = contexts.Context(
        cluster=told.cluster,
        name=told.name,
        role="",
        expires_s=0,
        doors=told.doors,
        trusted=trusted,
        secret=told.secret,
    )
    client = Client(first.servers())
    answer = client.get("/v1/context", timeout_s=REQUEST_TIMEOUT_S)
    return first.updated(answer, str(client.servers[0]))


def _check_free(name: str, context: contexts.Context) -> None:
    """Raise Refused where another cluster has that name here."""
    if name not in contexts.names():
        return
    there = contexts.read(name)
    if there.trusted != context.trusted and not set(there.doors) & set(context.doors):
        hint = f"`ovenbird login --context OTHER`, or first `ovenbird context remove {name}`"
        raise Refused(f'the context "{name}" is of another cluster', code="context_exists", subject=name, hint=hint)


@click.group()
def context() -> None:
    """See, choose and forget the clusters that you have logged in to."""


@context.command("list", epilog="Example: ovenbird context list")
@output_option
def list_(output: str) -> None:
    """List the clusters that you have logged in to; * marks the one that commands ask."""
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
    headers = ["context", "cluster", "person", "role", "ends", "central hosts"]
    emit({"contexts": found}, output, lambda: table(headers, rows))


@context.command(epilog="Example: ovenbird context use blue")
@click.argument("name", type=WORD, shell_complete=complete_contexts)
def use(name: str) -> None:
    """Have commands ask the cluster of context NAME."""
    contexts.choose(name)
    say(f"commands now ask cluster {contexts.read(name).cluster}")


@context.command(epilog="Example: ovenbird context remove blue")
@click.argument("name", type=WORD, shell_complete=complete_contexts)
def remove(name: str) -> None:
    """Forget context NAME and its token.

    Others who have the token can still use it: `ovenbird access remove` on a central host ends that.
    """
    contexts.remove(name)
    say(f"{name} is forgotten")


def _context_json(name: str, context: contexts.Context) -> dict[str, Any]:
    """Return a context as it may be seen."""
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
