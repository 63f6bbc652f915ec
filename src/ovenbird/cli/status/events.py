"""`ovenbird events`."""

import json
import re
import time
from collections.abc import Iterator, Mapping
from typing import Any

import click

from ovenbird.cli.shell.changes import as_diff
from ovenbird.cli.shell.groups import example_list
from ovenbird.cli.shell.output import dumped, emit, output_option, say, visible, wrapped_table
from ovenbird.cli.shell.servers import Servers
from ovenbird.model.errors import UserError
lazy from ovenbird.client.event_stream import MAX_DELAY_MS, follow

HISTORY_TIMEOUT_S = 120.0
_SECONDS = {"s": 1, "m": 60, "h": 3600, "d": 24 * 3600}


class Duration(click.ParamType):  # type: ignore[type-arg]  # generic only in newer versions of click
    """A duration such as 90s, 10m, 2h or 3d."""

    name = "time"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Return the duration in seconds."""
        if isinstance(value, int):
            return value
        found = re.fullmatch(r"(\d{1,6})([smhd])", str(value))
        if found is None:
            self.fail(f"{value!r} is not a duration; use a form such as 90s, 10m, 2h or 3d", param, ctx)
        return int(found[1]) * _SECONDS[found[2]]


@click.command(epilog=example_list("ovenbird events --since 10m", "ovenbird events --revision 42"))
@click.option(
    "--since",
    "since_s",
    type=Duration(),
    metavar="TIME",
    help="Show only events newer than this, such as 90s, 10m, 2h or 3d.",
)
@click.option(
    "--last", default=50, show_default=True, type=click.IntRange(min=1), help="Maximum number of events to show."
)
@click.option("--follow", "-f", is_flag=True, help="Keep printing new events as they occur, newest last.")
@click.option(
    "--revision",
    type=click.IntRange(min=1),
    metavar="REVISION",
    help="Show the event of this revision, and the old and new value of each field that it changed.",
)
@output_option
@click.pass_obj
def events(servers: Servers, since_s: int | None, last: int, follow: bool, revision: int | None, output: str) -> None:
    """Show the event log, newest first.

    The log records state changes, such as elections, gateway failovers, hosts going down or recovering, and repaired
    drift. It is also the audit log: it records the changes that users and hosts made through Ovenbird or that a safety
    check refused, and who requested them. The latest 3,000 such changes and the latest 2,000 other events are kept.

    With --follow, -o json prints one event per line.
    """
    if revision is not None:
        if follow or since_s is not None:
            raise click.UsageError("--revision cannot be combined with --follow or --since")
        _show_revision(servers, revision, output)
        return
    since_ms = max(0, int(1000 * (time.time() - since_s))) if since_s is not None else 0
    if follow and servers.bundle is not None:
        raise UserError("a support bundle has no new events to follow", code="is_bundle", hint="omit --follow")
    if follow:
        for event in _follow_events(servers, since_ms, last):
            click.echo(_line(event, output))
        return
    answer = servers.client().get("/v1/events", query={"since_ms": str(since_ms)})
    shown = {"events": answer["events"][:last]}
    rows = [
        [_format_time(each["at_ms"]), _actor(each), each["revision"] or "", each["text"]] for each in shown["events"]
    ]
    emit(shown, output, lambda: wrapped_table(["time", "user", "revision", "event"], rows))
    newest = max((each["revision"] for each in shown["events"]), default=0)
    if newest and output == "table" and servers.bundle is None:
        say(f"to see what a revision changed, and how to undo it: ovenbird events --revision {newest}")


def _show_revision(servers: Servers, revision: int, output: str) -> None:
    """Print the event and the changes of one revision."""
    client = servers.client()
    answer = client.get("/v1/history", query={"revision": str(revision)}, timeout_s=HISTORY_TIMEOUT_S)
    found = [each for each in client.get("/v1/events")["events"] if each["revision"] == revision]
    lines = (*(_line(each, "table") for each in found), as_diff(answer["changes"]))
    emit({"events": found, **answer}, output, lambda: "\n".join(lines))
    if any(each["kind"] not in ("Host", "Cluster") for each in answer["changes"]):
        say(f"to undo this revision and all later ones: ovenbird rollback {revision - 1}")
    else:
        say("a rollback does not change Host and Cluster objects; to undo this revision, apply the old values")


def _follow_events(servers: Servers, since_ms: int, last: int) -> Iterator[dict[str, Any]]:
    """Yield the latest events, oldest first, and then new events as they occur."""
    client = servers.client()
    recent = client.get("/v1/events", query={"since_ms": str(since_ms)})["events"]
    yield from reversed(recent[:last])
    newest_ms = recent[0]["at_ms"] if recent else since_ms or int(1000 * time.time())
    known = [each["id"] for each in recent]
    yield from follow(client, since_ms=max(0, newest_ms - MAX_DELAY_MS), known=known, lost=say)


def _line(event: Mapping[str, Any], output: str) -> str:
    if output == "json":
        return json.dumps(event)
    if output == "yaml":
        return f"---\n{dumped(event, output)}".rstrip("\n")
    return "  ".join(filter(None, (_format_time(event["at_ms"]), visible(_actor(event)), visible(event["text"]))))


def _actor(event: Mapping[str, Any]) -> str:
    """Return the user and origin of an event: anna@192.0.2.7, or root@c1 for a local user."""
    return f"{event['by']}@{event['address'] or event['host']}" if event["by"] else ""


def _format_time(at_ms: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(at_ms / 1000))
