"""`ovenbird host replace`, and the output that it shares with `ovenbird host remove`."""

from collections.abc import Mapping
from typing import Any

import click

from ovenbird.cli.shell.client_needs import say_client_needs
from ovenbird.cli.shell.completion import complete_kind
from ovenbird.cli.shell.operations import START_TIMEOUT_S, await_result
from ovenbird.cli.shell.options import WORD, force_option
from ovenbird.cli.shell.output import emit, output_option, say
from ovenbird.cli.shell.servers import Servers
from ovenbird.model.problems import first_few


def removed_text(answer: Mapping[str, Any]) -> str:
    """Return what was removed, with the quorum check of each step."""
    done = "would leave" if answer["dry_run"] else "left"
    lines = [
        f"{one['database']}: member {one['sid']} of {one['host']} {done}: {one['arithmetic']}"
        for one in answer["removed"]
    ]
    if left := answer.get("left"):
        routers = f"; it was the active gateway for {', '.join(left['routers'])}" if left["routers"] else ""
        lines.append(f"{left['host']} {'would leave' if answer['dry_run'] else 'has left'} the cluster{routers}")
        if left.get("workloads"):
            lines.append(f"{'would be ' if answer['dry_run'] else ''}disconnected: {first_few(left['workloads'])}")
    return "\n".join(lines)


@click.command(epilog="Example: ovenbird host replace c3 c4")
@click.argument("old", type=WORD, shell_complete=complete_kind("Host"))
@click.argument("new", type=WORD)
@click.option("--dry-run", is_flag=True, help="Show the quorum check without changing anything.")
@force_option
@output_option
@click.pass_obj
def replace(servers: Servers, old: str, new: str, dry_run: bool, force: bool, output: str) -> None:
    """Replace central host OLD with the new machine NEW.

    Prints the join command to run on NEW, which inherits the zone, weight and BGP settings of OLD. If OLD is down, it
    is removed first. If OLD is up, it is removed once NEW has joined the databases.

    The replacement continues if the command is interrupted. Run the command again for a new join command.
    """
    client = servers.client()
    body = {"old": old, "new": new, "dry_run": dry_run, "force": force}
    result = client.post("/v1/hosts/replace", body, timeout_s=START_TIMEOUT_S)
    if (started := result.pop("operation", None)) is not None:
        join, joins_first = result["join"], result["old_lives"]
        if join and joins_first:
            say(f"run this on {new}; {old} will be removed once {new} has joined:\n{join}")
        returns_early = bool(join) and not joins_first
        ended = await_result(client, started, until=lambda now: returns_early and now["result"]["old_removed"])
        result = {**ended, "join": join, "old_lives": joins_first}
    emit(result, output, lambda: _text(result))
    if not dry_run:
        say_client_needs(client)


def _text(result: Mapping[str, Any]) -> str:
    """Return the outcome, and last the join command if the new host has yet to join."""
    old, new = result["old"], result["new"]
    lines = [removed_text(result)]
    if result["dry_run"]:
        lines.append(f"{new} would join {'before' if result['old_lives'] else 'after'} that")
    if result["inherited"]:
        lines.append(f"{new} inherits from {old}: {', '.join(result['inherited'])}")
    lines += [f"not carried over to {new}: {each}" for each in result["not_inherited"]]
    if result["join"] and not result["old_lives"]:
        lines += [f"now run this on {new}:", result["join"]]
    return "\n".join(lines)
