"""`ovenbird host replace`: a new machine takes the place of a central host, and the quorum is kept on the way.

A dead host leaves first: beside a dead member, one that has not finished joining would cost the quorum. A living one
leaves last: until then one more host may fail. Each step is one that people could take by hand, and nothing is
remembered in between: the same command goes on from where it was.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import click

from ovenbird.cli.completion import complete_kind
from ovenbird.cli.force import force_option
from ovenbird.cli.output import emit, output_option, say
from ovenbird.cli.removal import remove_host, removed_text
from ovenbird.cli.servers import Servers
from ovenbird.cli.words import WORD
from ovenbird.model.errors import OvenbirdError, Refused, Timeout, Unavailable, UserError
from ovenbird.model.explain import did_you_mean

if TYPE_CHECKING:
    from ovenbird.client.client import Client

VALID_S = 24 * 3600
DATABASES = 3
RETRY_S = 60.0
POLL_S = 1.0


@click.command(epilog="Example: ovenbird host replace c3 c4")
@click.argument("old", type=WORD, shell_complete=complete_kind("Host"))
@click.argument("new", type=WORD)
@click.option("--dry-run", is_flag=True, help="Show the arithmetic, change nothing.")
@force_option
@output_option
@click.pass_obj
def replace(servers: Servers, old: str, new: str, dry_run: bool, force: bool, output: str) -> None:
    """Have the new machine NEW take the place of central host OLD.

    Prints what to type on NEW. If OLD is dead, it leaves the cluster before that; if it lives, it leaves once NEW keeps
    the databases, and the command waits for that. Interrupted, the same command goes on.
    """
    client = servers.client()
    hosts = {one["name"]: one["spec"] for one in client.get("/v1/objects", query={"kind": "Host"})["objects"]}
    check_names(hosts, old, new)
    left = remove_host(client, old, dry_run=True, force=force)  # a refusal comes before anything is done
    lives = any(one["life"] == "lives" for one in left["removed"])
    answer = {"old": old, "new": new, "old_lives": lives, "dry_run": dry_run, "join": ""}
    if not dry_run:
        if new not in hosts:
            answer["join"] = join_command(client, new, hosts[old])
        if lives:
            if answer["join"]:
                say(f"type on {new}; this command waits for it, and has {old} leave then:\n{answer['join']}")
            await_members(client, new)
        left = remove_with_retry(client, old, force=force)
    emit(answer | {"removed": left["removed"]}, output, lambda: as_text(answer, left))


def check_names(hosts: Mapping[str, Mapping[str, Any]], old: str, new: str) -> None:
    """Raise UserError or Refused where these two cannot change places."""
    centrals = [name for name, spec in hosts.items() if "central" in spec["roles"]]
    if old not in hosts:
        hint = did_you_mean(old, centrals) + f"; if it has left already: `ovenbird host add {new}`"
        raise UserError(f"the cluster has no host {old}", code="not_found", subject=old, hint=hint)
    if old == new:
        hint = f"`ovenbird host add {old}` prints what to type on the new machine of that name"
        raise UserError(f"{old} cannot take its own place", subject=old, hint=hint)
    if old not in centrals:
        hint = f"`ovenbird host add {new}`, then `ovenbird host remove {old}`"
        raise Refused(f"{old} is no central host", code="not_central", subject=old, hint=hint)
    if new in hosts and new not in centrals:
        hint = f"give {new} the role central with `ovenbird apply`, then `ovenbird host remove {old}`"
        raise Refused(f"{new} is a host of the cluster, but no central one", code="not_central", subject=new, hint=hint)


def join_command(client: Client, new: str, spec: Mapping[str, Any]) -> str:
    """Return the command that makes a new host what the old one was."""
    token = client.post("/v1/hosts/invite", {"host": new, "valid_s": VALID_S, "roles": spec["roles"]})["token"]
    uplinks = [f"--uplink {net}={interface}" for net, interface in (spec.get("uplinks") or {}).items()]
    return " ".join(["ovenbird join", token, "--roles", ",".join(spec["roles"]), *uplinks])


def await_members(client: Client, host: str) -> None:
    """Return once a host has a living member of each database. All APIs begin anew when it joins."""
    deadline_s = time.monotonic() + VALID_S
    while time.monotonic() < deadline_s:
        with suppress(OvenbirdError):
            databases = client.get("/v1/hosts")["databases"].values()
            living = [
                any(one["host"] == host and one["life"] == "lives" for one in database["members"])
                for database in databases
            ]
            if len(living) == DATABASES and all(living):
                return
        time.sleep(POLL_S)
    raise Timeout(f"{host} has not joined", subject=host, hint="the same command prints a new invitation")


def remove_with_retry(client: Client, host: str, *, force: bool) -> dict[str, Any]:
    """Take a host out, as soon as there is an API that can: all begin anew when a host has joined."""
    deadline_s = time.monotonic() + RETRY_S
    while True:
        try:
            return remove_host(client, host, dry_run=False, force=force)
        except Unavailable:
            if time.monotonic() > deadline_s:
                raise
        time.sleep(POLL_S)


def as_text(answer: Mapping[str, Any], left: Mapping[str, Any]) -> str:
    """Return what was done, and what to type on the new host if it is still to come."""
    lines = [removed_text(left)]
    if answer["dry_run"]:
        lines.append(f"{answer['new']} would join {'before' if answer['old_lives'] else 'after'} that")
    elif answer["join"] and not answer["old_lives"]:
        lines += [f"now type on {answer['new']}:", answer["join"]]
    return "\n".join(lines)
