"""`ovenbird wait`."""

import time
from collections.abc import Mapping
from typing import Any

import click

from ovenbird.cli.shell.groups import example_list
from ovenbird.cli.shell.output import emit, output_option, table
from ovenbird.cli.shell.servers import Servers
from ovenbird.cli.status.status import REQUEST_TIMEOUT_S, fetch_status
from ovenbird.client.client import Client, Denied, Slow
from ovenbird.model.errors import Degraded, OvenbirdError, Problem, Timeout, Unavailable, UserError

RESPONSE_MARGIN_S = 10.0
"""Extra time allowed for the response, beyond the wait itself."""
POLL_S = 0.5


def wait_for(client: Client, revision: int | None, timeout_s: float) -> dict[str, Any]:
    """Wait until every chassis has applied a revision of the desired state (None: the current one)."""
    deadline_s, left_s = time.monotonic() + timeout_s, timeout_s
    while True:
        try:
            body = {"revision": revision, "timeout_s": left_s}
            return client.post("/v1/wait", body, timeout_s=left_s + RESPONSE_MARGIN_S)
        except (Unavailable, Timeout) as error:  # the request changes nothing, so it can be repeated
            left_s = deadline_s - time.monotonic() - POLL_S
            if left_s <= 0 or isinstance(error, Denied):
                raise
        time.sleep(POLL_S)


def shortfall(realised: Mapping[str, Any], timeout_s: float) -> OvenbirdError | None:
    """Return Timeout if a chassis lags, or Degraded if only chassis that are down do. The error lists them."""
    if realised["state"] == "done":
        return None
    problems = [
        Problem(message=f"{one['name']} {one['state']}: {one['detail']}")
        for one in realised["chassis"]
        if one["state"] != "done"
    ]
    revision, detail = realised["revision"], realised["detail"]
    if realised["state"] == "dead":
        return Degraded(
            f"revision {revision} is realised on every chassis that is up: {detail}",
            code="dead_chassis",
            problems=problems,
            hint="chassis that are down catch up automatically when they return",
        )
    return Timeout(
        f"revision {revision} is not realised everywhere after {timeout_s:g} s: {detail}",
        code="not_realised",
        problems=problems,
        hint="see `ovenbird status`",
    )


def finish(ctx: click.Context, answer: Mapping[str, Any], output: str, text: str, error: OvenbirdError | None) -> None:
    """Print the response, then fail if there is an error. In JSON and YAML, the error is part of the one document."""
    if error is None or output == "table":
        emit(answer, output, lambda: text)
        if error is not None:
            raise error
    else:
        emit({**answer, "error": error.to_json()}, output, lambda: text)
        ctx.exit(error.exit_status)


def as_table(realised: Mapping[str, Any]) -> str:
    """Return the state of every chassis as a table; "" if there are none."""
    if not realised["chassis"]:
        return ""
    return table(
        ["chassis", "state", "after", "nb_cfg", "detail"],
        [
            [one["name"], one["state"], _after(one.get("took_ms")), one.get("nb_cfg"), one.get("detail")]
            for one in realised["chassis"]
        ],
    )


def _after(took_ms: int | None) -> str:
    return "-" if took_ms is None else f"{took_ms} ms"


def wait_until(servers: Servers, what: str, timeout_s: float) -> tuple[dict[str, Any], OvenbirdError | None]:
    """Wait until the cluster is `healthy` or each database has a `leader`. Return the last status and any error.

    Raises Unavailable if no server responds at the deadline.
    """
    deadline_s, request_s = time.monotonic() + timeout_s, REQUEST_TIMEOUT_S
    while True:
        try:
            seen = fetch_status(servers, request_s)
        except (Unavailable, Timeout) as error:
            left_s = deadline_s - time.monotonic()
            if left_s <= 0 or isinstance(error, Denied):
                raise
            if isinstance(error, Slow):
                request_s = max(REQUEST_TIMEOUT_S, min(2 * request_s, left_s))
        else:
            lacking = _unmet(seen, what)
            if not lacking:
                return seen, None
            if time.monotonic() >= deadline_s:
                message = f"the cluster is not healthy after {timeout_s:g} s"
                if what == "leader":
                    message = f"not every database has a leader after {timeout_s:g} s"
                problems = [Problem(message=text) for text in lacking]
                return seen, Timeout(message, code=f"not_{what}", problems=problems, hint="see `ovenbird status`")
        time.sleep(min(POLL_S, max(0.0, deadline_s - time.monotonic())))


def _unmet(seen: Mapping[str, Any], what: str) -> list[str]:
    if what == "healthy":
        return [reason["message"] for reason in seen["reasons"]]
    return [f"{name} has no known leader" for name, one in seen["databases"].items() if one["leader"] is None]


@click.command(epilog=example_list("ovenbird wait --timeout 10", "ovenbird wait --for healthy"))
@click.option(
    "--for",
    "what",
    type=click.Choice(["realised", "healthy", "leader"]),
    default="realised",
    show_default=True,
    help=(
        "Condition: every chassis has applied the desired state, the cluster is healthy, or every database has a "
        "leader."
    ),
)
@click.option(
    "--revision",
    type=click.IntRange(min=0),
    help="Revision of the desired state to wait for.  [default: the current one]",
)
@click.option("--timeout", "timeout_s", default=30.0, show_default=True, metavar="SECONDS", help="Time limit.")
@output_option
@click.pass_context
def wait(ctx: click.Context, what: str, revision: int | None, timeout_s: float, output: str) -> None:
    """Wait until changes are realised or the cluster is healthy.

    By default, waits until every chassis has applied the desired state, and reports each chassis as done, lagging or
    dead, with the time it took. Exits with 75 if a chassis still lags at the timeout, and with 4 if only dead ones do.

    With --for healthy or --for leader, waits for that condition instead. Exits with 75 on timeout. -o json prints the
    last status.

    It keeps trying while no server responds, and exits with 69 if none does at the timeout.
    """
    servers: Servers = ctx.obj
    if what != "realised":
        if revision is not None:
            raise UserError(f"--revision cannot be used with --for {what}", code="usage", hint="omit one of them")
        seen, error = wait_until(servers, what, timeout_s)
        return finish(ctx, seen, output, "", error)
    realised = wait_for(servers.client(), revision, timeout_s)
    finish(ctx, realised, output, as_table(realised), shortfall(realised, timeout_s))
