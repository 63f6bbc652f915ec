"""Shell completion of objects, hosts, labs, nodes and drills.

This runs on every press of Tab, so it must never print, fail or block.
"""

import contextlib
import io
from collections.abc import Callable, Iterable
from typing import Any

import click

from ovenbird.cli.shell import labs
lazy from ovenbird.cli.shell import contexts
lazy from ovenbird.cli.shell.servers import Servers

TIMEOUT_S = 1.0
Complete = Callable[[click.Context, click.Parameter, str], list[str]]


def quietly(find: Callable[[click.Context, str], Iterable[str]]) -> Complete:
    """Return a completion function that offers the results of `find`, or nothing if it fails."""

    def complete(ctx: click.Context, _param: click.Parameter, incomplete: str) -> list[str]:
        found: list[str] = []
        with contextlib.suppress(Exception), contextlib.redirect_stderr(io.StringIO()):
            found = sorted(each for each in find(ctx, incomplete) if each.startswith(incomplete))
        return found

    return complete


def api_get(ctx: click.Context, path: str, **query: str) -> dict[str, Any]:
    """Send a GET request to the API that the command line so far selects."""
    given = ctx.find_root().params
    servers = Servers(given=given.get("servers") or (), lab=given.get("lab") or "", context=given.get("context") or "")
    return servers.client().get(path, query=query, timeout_s=TIMEOUT_S)


def names_of(ctx: click.Context, kind: str) -> list[str]:
    """Return the names of declared objects."""
    return [one["name"] for one in api_get(ctx, "/v1/objects", kind=kind)["objects"]]


def complete_kind(kind: str) -> Complete:
    """Return a completion function for the objects of a kind."""
    return quietly(lambda ctx, _: names_of(ctx, kind))


def _hosts(ctx: click.Context, _incomplete: str) -> list[str]:
    return [one["name"] for one in api_get(ctx, "/v1/status")["chassis"]]


complete_hosts = quietly(_hosts)
complete_gateways = quietly(lambda ctx, _: [one["name"] for one in api_get(ctx, "/v1/gateways")["gateways"]])


def _attached(ctx: click.Context, _incomplete: str) -> list[str]:
    return [one["port"] for one in api_get(ctx, "/v1/attachments")["attachments"]]


complete_attached = quietly(_attached)


def _contexts(_ctx: click.Context, _incomplete: str) -> list[str]:
    return contexts.names()


complete_contexts = quietly(_contexts)


def _labs(_ctx: click.Context, _incomplete: str) -> list[str]:
    return labs.names()


complete_labs = quietly(_labs)


def _drills(_ctx: click.Context, _incomplete: str) -> list[str]:
    return ["all", *labs.drill_names()]


complete_drills = quietly(_drills)
