"""`ovenbird access add|list|remove`."""

from __future__ import annotations

import time

import click

from ovenbird.cli.output import emit, output_option, say, table
from ovenbird.cli.servers import Servers
from ovenbird.cli.words import WORD
from ovenbird.client.client import path_to

DAY_S = 24 * 3600


@click.group()
def access() -> None:
    """Say who may work with the cluster from their own machine."""


@access.command(epilog="Example: ovenbird access add anna --role operate")
@click.argument("name", type=WORD)
@click.option("--role", type=click.Choice(["read", "operate"]), required=True, help="Only see, or also change.")
@click.option("--valid-days", type=click.IntRange(1, 366), default=90, show_default=True, help="How long it counts.")
@output_option
@click.pass_obj
def add(servers: Servers, name: str, role: str, valid_days: int, output: str) -> None:
    """Give person NAME access: print what they type on their own machine.

    It holds a secret, which nobody can be told again. The same command once more makes the first token void. Only on
    central hosts.
    """
    body = {"name": name, "role": role, "valid_s": valid_days * DAY_S}
    answer = servers.client().post("/v1/access", body)
    emit(answer, output, lambda: f"ovenbird login {answer['token']}")


@access.command("list", epilog="Example: ovenbird access list -o json")
@output_option
@click.pass_obj
def list_(servers: Servers, output: str) -> None:
    """List who has access, and until when."""
    answer = servers.client().get("/v1/access")
    rows = [[one["name"], one["role"], _day(one["created_s"]), _until(one["expires_s"])] for one in answer["access"]]
    emit(answer, output, lambda: table(["person", "role", "since", "until"], rows))


@access.command(epilog="Example: ovenbird access remove anna")
@click.argument("name", type=WORD)
@click.pass_obj
def remove(servers: Servers, name: str) -> None:
    """Take back the access of person NAME, at once. Only on central hosts."""
    servers.client().delete(path_to("access", name))
    say(f"{name} has no access any more")


def _until(at_s: int) -> str:
    return _day(at_s) if at_s > time.time() else f"{_day(at_s)} (ended)"


def _day(at_s: int) -> str:
    return time.strftime("%Y-%m-%d", time.localtime(at_s))
