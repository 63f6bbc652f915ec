"""`ovenbird access add|list|remove`."""

import time

import click

from ovenbird.cli.shell.options import WORD, given
from ovenbird.cli.shell.output import emit, output_option, say, table
from ovenbird.cli.shell.servers import Servers
from ovenbird.client.client import path_to

DAY_S = 24 * 3600


@click.group()
def access() -> None:
    """Grant, list and revoke remote access for users."""


@access.command(epilog="Example: ovenbird access add anna --role operate")
@click.argument("name", type=WORD)
@click.option(
    "--role",
    type=click.Choice(["read", "operate"]),
    required=True,
    help="read allows only viewing and planning; operate also allows changes.",
)
@click.option("--sets", type=WORD, metavar="SET,...", help="Allow changes only to the objects of these sets.")
@click.option(
    "--valid-days",
    type=click.IntRange(1, 366),
    default=90,
    show_default=True,
    help="Days until the login token expires.",
)
@output_option
@click.pass_obj
def add(servers: Servers, name: str, role: str, sets: str | None, valid_days: int, output: str) -> None:
    """Grant user NAME access and print their login command.

    The command contains a secret login token, which cannot be shown again. Running `access add` again for the same user
    replaces the previous token. Run this on a central host.
    """
    body = {
        "name": name,
        "role": role,
        "valid_s": valid_days * DAY_S,
        **given(sets=sets and list(map(str.strip, sets.split(",")))),
    }
    answer = servers.client().post("/v1/access", body)
    emit(answer, output, lambda: f"ovenbird login {answer['token']}")


@access.command("list", epilog="Example: ovenbird access list -o json")
@output_option
@click.pass_obj
def list_(servers: Servers, output: str) -> None:
    """List the users with remote access and when it expires."""
    answer = servers.client().get("/v1/access")
    rows = [
        [
            one["name"],
            one["role"],
            ", ".join(one.get("sets", ())) or "all",
            _day(one["created_s"]),
            _until(one["expires_s"]),
        ]
        for one in answer["access"]
    ]
    emit(answer, output, lambda: table(["user", "role", "sets", "granted", "expires"], rows))


@access.command(epilog="Example: ovenbird access remove anna")
@click.argument("name", type=WORD)
@click.pass_obj
def remove(servers: Servers, name: str) -> None:
    """Revoke the access of user NAME.

    The login token stops working immediately. Run this on a central host.
    """
    servers.client().delete(path_to("access", name))
    say(f"revoked the access of {name}")


def _until(at_s: int) -> str:
    return _day(at_s) if at_s > time.time() else f"{_day(at_s)} (expired)"


def _day(at_s: int) -> str:
    return time.strftime("%Y-%m-%d", time.localtime(at_s))
