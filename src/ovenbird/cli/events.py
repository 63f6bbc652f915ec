"""`ovenbird events`."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Iterator, Mapping
from typing import Any

import click

from ovenbird.cli.output import dumped, emit, output_option, say, visible
from ovenbird.cli.servers import Servers
from ovenbird.cli.tables import wrapped_table
from ovenbird.model.errors import UserError

_SECONDS = {"s": 1, "m": 60, "h": 3600, "d": 24 * 3600}


class Duration(click.ParamType):  # type: ignore[type-arg]  # generic only in newer versions of click
    """A time like 90s, 10m, 2h or 3d, as seconds."""

    name = "time"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Return its seconds."""
        if isinstance(value, int):
            return value
        found = re.fullmatch(r"(\d{1,6})([smhd])", str(value))
        if found is None:
            self.fail(f"{value!r} is no time; write 90s, 10m, 2h or 3d", param, ctx)
        return int(found[1]) * _SECONDS[found[2]]


@click.command(epilog="Example: ovenbird events --since 10m")
@click.option("--since", "since_s", type=Duration(), metavar="TIME", help="Only of the last 90s, 10m, 2h or 3d.")
@click.option("--last", default=50, show_default=True, type=click.IntRange(min=1), help="At most so many.")
@click.option("--follow", "-f", is_flag=True, help="Go on with what happens from now on; newest last.")
@output_option
@click.pass_obj
def events(servers: Servers, since_s: int | None, last: int, follow: bool, output: str) -> None:
    """Tell what has happened, when and why; newest first.

    Changes of state: elections, routers that change gateways, hosts that are lost or back, what was put right. And what
    people and hosts have changed, or were refused, with who asked for it. The latest 3,000 changes by somebody and the
    latest 2,000 other events are kept.

    With --follow, -o json prints one event a line.
    """
    since_ms = max(0, int(1000 * (time.time() - since_s))) if since_s is not None else 0
    if follow and servers.bundle is not None:
        raise UserError("nothing more happens in a bundle", code="is_bundle", hint="leave out --follow")
    if follow:
        for event in _follow_events(servers, since_ms, last):
            click.echo(_line(event, output))
        return
    answer = servers.client().get("/v1/events", query={"since_ms": str(since_ms)})
    shown = {"events": answer["events"][:last]}
    rows = [
        [_format_time(each["at_ms"]), _actor(each), each["revision"] or "", each["text"]] for each in shown["events"]
    ]
    emit(shown, output, lambda: wrapped_table(["when", "who", "revision", "what"], rows))


def _follow_events(servers: Servers, since_ms: int, last: int) -> Iterator[dict[str, Any]]:
    """Yield the latest events, oldest first, and then each that comes."""
    from ovenbird.client.event_stream import MAX_DELAY_MS, follow

    client = servers.client()
    there = client.get("/v1/events", query={"since_ms": str(since_ms)})["events"]
    yield from reversed(there[:last])
    newest_ms = there[0]["at_ms"] if there else since_ms or int(1000 * time.time())
    known = [each["id"] for each in there]
    yield from follow(client, since_ms=max(0, newest_ms - MAX_DELAY_MS), known=known, lost=say)


def _line(event: Mapping[str, Any], output: str) -> str:
    if output == "json":
        return json.dumps(event)
    if output == "yaml":
        return f"---\n{dumped(event, output)}".rstrip("\n")
    return "  ".join(filter(None, (_format_time(event["at_ms"]), visible(_actor(event)), visible(event["text"]))))


def _actor(event: Mapping[str, Any]) -> str:
    """Return who wanted it, and from where: anna@192.0.2.7, or root@c1 on a host of the cluster."""
    return f"{event['by']}@{event['address'] or event['host']}" if event["by"] else ""


def _format_time(at_ms: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(at_ms / 1000))
