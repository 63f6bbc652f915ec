"""What the commands that convert databases share: starting an operation that restarts the API, and `--accept-risk`."""

import time
from collections.abc import Mapping
from typing import Any

import click

from ovenbird.cli.shell.client_needs import say_client_needs
from ovenbird.cli.shell.operations import POLL_S, START_TIMEOUT_S, await_result
from ovenbird.cli.shell.output import say
from ovenbird.client.client import Client, path_to
from ovenbird.model.errors import Refused, Unavailable

RESTART_S, CONVERTING_S = 20.0, 60.0
"""How long an operation in progress may keep a new request from the API, and from the databases."""


def run_conversion(client: Client, path: str, body: Mapping[str, Any]) -> dict[str, Any]:
    """Start or join the operation, show its progress until it ends, and return its steps."""
    response = _post(client, path, {**body, "wait": False})
    if (started := response.get("operation")) is not None:
        await_result(client, started)
        ended = client.get(path_to("operations", started["id"]))["operation"]
        if ended["arguments"] != started["arguments"]:
            raise Refused(f"the {ended['title']} was reversed by another command", code="aborted", subject=ended["id"])
        say_client_needs(client)
        return {"steps": ended["steps"], "is_over": True}
    say(response["text"])
    if not (response["is_over"] or body["dry_run"]):
        hint = "run `systemctl restart ovenbird`; the new agent continues, as `ovenbird operation wait` shows"
        raise Refused("this host's agent is older than the command, and ran one step", code="older_agent", hint=hint)
    return {"steps": [response["text"]], "is_over": response["is_over"]}


def _post(client: Client, path: str, body: Mapping[str, Any]) -> dict[str, Any]:
    began_s = time.monotonic()
    while True:
        try:
            return client.post(path, body, timeout_s=START_TIMEOUT_S)
        except Unavailable as error:
            limit_s = CONVERTING_S if error.code == "store_unavailable" else RESTART_S
            if body["dry_run"] or time.monotonic() - began_s > limit_s:
                raise
            time.sleep(POLL_S)


STORED = "two-actives"
"""The name of the risk in the API and in the cluster configuration."""


class _Risk(click.Choice[str]):
    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        super().convert(value, param, ctx)
        return STORED


accept_risk_option = click.option(
    "--accept-risk",
    type=_Risk(["split-brain"]),
    help="Allow active-backup on two hosts without a witness or fencing, where a partition can make both active.",
)
