"""`ovenbird operation list|wait|abort`, and the progress display of every command that starts an operation."""

import time
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

import click

from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.output import emit, output_option, say, table
from ovenbird.cli.shell.servers import Servers
from ovenbird.client.client import path_to
from ovenbird.model.errors import Refused, Timeout, Unavailable, from_json
from ovenbird.process.waiting import retry

if TYPE_CHECKING:
    from ovenbird.client.client import Client

START_TIMEOUT_S = 600.0
"""Preflight checks may install packages."""
UNAVAILABLE_S = 200.0
"""How long the API may be away: agents restart during operations, and large databases take time to rejoin."""
STUCK_GRACE_S = 45.0
"""Long enough for another host to take over an operation whose executor has died."""
POLL_S = 0.3
OPEN = ("running", "aborting")

Until = Callable[[Mapping[str, Any]], bool]


@click.group()
def operation() -> None:
    """List, wait for and abort operations such as upgrades.

    Upgrades, CA rotation, the migration to TLS, database conversion, restart and leadership transfer, and the removal
    and replacement of hosts are operations. The agents run them, so they continue if the terminal closes or a host
    reboots.
    """


@operation.command("list", epilog="Example: ovenbird operation list")
@output_option
@click.pass_obj
def list_(servers: Servers, output: str) -> None:
    """List the open and the most recent operations, newest first."""
    response = servers.client().get("/v1/operations")
    rows = [
        [one["id"], one["title"], state_text(one), _time_text(one["started_s"]), one["by"] or "-", detail_text(one)]
        for one in response["operations"]
    ]
    headings = ["id", "operation", "state", "started", "by", "detail"]
    emit(response, output, lambda: table(headings, rows) if rows else "no operations")


@operation.command(epilog="Example: ovenbird operation wait 3f9c01ab --timeout 600")
@click.argument("id_", metavar="[ID]", type=WORD, required=False)
@click.option("--timeout", "timeout_s", type=float, metavar="SECONDS", help="Give up after this time.")
@output_option
@click.pass_obj
def wait(servers: Servers, id_: str | None, timeout_s: float | None, output: str) -> None:
    """Show the progress of operation ID until it ends.

    Without ID, wait for all open operations. The exit status is that of the operation's error if it fails, 3 if it is
    aborted, and 75 if it is stuck or the time is up.
    """
    client = servers.client()
    deadline_s = None if timeout_s is None else time.monotonic() + timeout_s
    if id_ is None:
        chosen = [one for one in reversed(client.get("/v1/operations")["operations"]) if one["state"] in OPEN]
    else:
        chosen = [client.get(path_to("operations", id_))["operation"]]
    ended = [_succeeded(follow(client, one, deadline_s=deadline_s)) for one in chosen]
    text = "\n".join(f"the {one['title']} has finished" for one in ended) or "no operation is in progress"
    emit({"operations": ended}, output, lambda: text)


@operation.command(epilog="Example: ovenbird operation abort 3f9c01ab")
@click.argument("id_", metavar="ID", type=WORD)
@click.option("--force", is_flag=True, help="End the record at once and undo nothing, even if that is unsafe.")
@output_option
@click.pass_obj
def abort(servers: Servers, id_: str, force: bool, output: str) -> None:
    """Abort operation ID and return its hosts to service.

    The command is refused if the operation has passed the point at which it can be undone safely.
    """
    client = servers.client()
    asked = client.post(path_to("operations", id_, "abort"), {"force": force})["operation"]
    ended = follow(client, asked, shown=len(asked["steps"]))
    outcomes = {"aborted": "was aborted", "done": "finished before it could be aborted", "failed": "has failed"}
    text = f"the {ended['title']} {outcomes[ended['state']]}" + (f": {detail_text(ended)}" if ended["error"] else "")
    emit({"operation": ended}, output, lambda: text)


def run_operation(client: Client, path: str, body: Mapping[str, Any], *, until: Until | None = None) -> dict[str, Any]:
    """Start an operation, show its progress until it ends or `until` holds, and return its result.

    A response without an operation is the result itself: that of a dry run, or of nothing to do.
    """
    response = client.post(path, {**body, "wait": False}, timeout_s=START_TIMEOUT_S)
    return await_result(client, response["operation"], until=until) if "operation" in response else response


def await_result(client: Client, started: Mapping[str, Any], *, until: Until | None = None) -> dict[str, Any]:
    """Show the progress of an operation that a request has started or joined, and return its result."""
    say(f"operation {started['id']}: {started['title']} (it continues if this command is interrupted)")
    return dict(_succeeded(follow(client, started, until=until))["result"])


def follow(
    client: Client,
    now: Mapping[str, Any],
    *,
    until: Until | None = None,
    deadline_s: float | None = None,
    shown: int = 0,
) -> Mapping[str, Any]:
    """Print an operation's steps after the first `shown`, until it ends or `until` holds. Raises Timeout."""
    printed, waiting, moving_s = list(now["steps"][:shown]), "", time.monotonic()
    while True:
        for step in _new_steps(printed, now["steps"]):
            say(f"  {step}")
        printed = list(now["steps"])
        if now["state"] not in OPEN or (until is not None and until(now)):
            return now
        if now["waiting"] not in ("", waiting):
            say(f"  {now['waiting']}")
        waiting, moving_s = now["waiting"], moving_s if now["stuck"] else time.monotonic()
        if time.monotonic() - moving_s > STUCK_GRACE_S:
            raise _still_open(now, f"the {now['title']} is stuck")
        if deadline_s is not None and time.monotonic() > deadline_s:
            raise _still_open(now, f"the {now['title']} has not finished yet")
        time.sleep(POLL_S)
        now = _reread(client, now, deadline_s)


def _new_steps(printed: list[str], steps: list[str]) -> list[str]:
    """Return the steps after those already printed. The record drops its oldest steps, so counting is not enough."""
    overlap = next(size for size in range(len(printed), -1, -1) if printed[len(printed) - size :] == steps[:size])
    return steps[overlap:]


def _reread(client: Client, last: Mapping[str, Any], deadline_s: float | None) -> Mapping[str, Any]:
    timeout_s = min(UNAVAILABLE_S, deadline_s - time.monotonic()) if deadline_s else UNAVAILABLE_S
    try:
        answer = retry(lambda: client.get(path_to("operations", last["id"])), (Unavailable, Timeout), timeout_s, POLL_S)
    except (Unavailable, Timeout) as error:
        raise _still_open(last, f"the state of the {last['title']} is unknown: {error.message}") from None
    now: Mapping[str, Any] = answer["operation"]
    return now


def _succeeded(now: Mapping[str, Any]) -> Mapping[str, Any]:
    if now["state"] == "failed":
        raise from_json(now["error"])
    if now["state"] == "aborted":
        raise Refused(f"the {now['title']} was aborted", code="aborted", subject=now["id"], evidence=detail_text(now))
    return now


def _still_open(now: Mapping[str, Any], message: str) -> Timeout:
    hint = f"it stays open: run `ovenbird operation wait {now['id']}` or `ovenbird operation abort {now['id']}`"
    return Timeout(message, subject=now["host"] or now["id"], evidence=detail_text(now), hint=hint)


def state_text(one: Mapping[str, Any]) -> str:
    """Return an operation's state in one word."""
    return "STUCK" if one["stuck"] else "waiting" if one["needs_operator"] else str(one["state"])


def detail_text(one: Mapping[str, Any]) -> str:
    """Return the most important thing to know about an operation now."""
    return str(one["stuck"] or (one["error"] or {}).get("message") or one["waiting"] or "".join(one["steps"][-1:]))


def _time_text(at_s: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(at_s))
