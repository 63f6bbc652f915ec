"""`ovenbird host replace`: replaces a central host with a new machine without losing quorum.

A host that is down is removed first, because a dead member plus one that is still joining would cost the quorum. A host
that is up is removed last, so that the cluster can tolerate a failure throughout. Each step could be run by hand, and
no state is stored between steps: running the command again resumes it.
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

if TYPE_CHECKING:
    from ovenbird.client.client import Client

VALID_S = 24 * 3600
DATABASES = 3
RETRY_S = 60.0
POLL_S = 1.0


@click.command(epilog="Example: ovenbird host replace c3 c4")
@click.argument("old", type=WORD, shell_complete=complete_kind("Host"))
@click.argument("new", type=WORD)
@click.option("--dry-run", is_flag=True, help="Show the quorum check without changing anything.")
@force_option
@output_option
@click.pass_obj
def replace(servers: Servers, old: str, new: str, dry_run: bool, force: bool, output: str) -> None:
    """Replace central host OLD with the new machine NEW.

    Prints the join command to run on NEW. If OLD is down, it is removed first. If OLD is up, the command waits until
    NEW has joined the databases and then removes OLD. If the command is interrupted, run it again to resume.
    """
    client = servers.client()
    hosts = {one["name"]: one["spec"] for one in client.get("/v1/objects", query={"kind": "Host"})["objects"]}
    check_names(hosts, old, new)
    left = remove_host(client, old, dry_run=True, force=force)  # fail before anything is changed
    is_up = any(one["life"] == "lives" for one in left["removed"])
    answer = {"old": old, "new": new, "old_lives": is_up, "dry_run": dry_run, "join": ""}
    if not dry_run:
        if new not in hosts:
            answer["join"] = join_command(client, new, hosts[old])
        if is_up:
            if answer["join"]:
                say(f"run this on {new}; {old} will be removed once {new} has joined:\n{answer['join']}")
            await_members(client, new)
        left = remove_with_retry(client, old, force=force)
    emit(answer | {"removed": left["removed"]}, output, lambda: as_text(answer, left))


def check_names(hosts: Mapping[str, Mapping[str, Any]], old: str, new: str) -> None:
    """Raise UserError or Refused if the new host cannot replace the old one."""
    centrals = [name for name, spec in hosts.items() if "central" in spec["roles"]]
    if old not in hosts:
        from ovenbird.model.explain import did_you_mean  # it imports pydantic, which would slow every `host` command

        hint = did_you_mean(old, centrals) + f"; if it has already been removed, run `ovenbird host add {new}`"
        raise UserError(f"the cluster has no host {old}", code="not_found", subject=old, hint=hint)
    if old == new:
        hint = f"to reinstall it under the same name, get a join command with `ovenbird host add {old}`"
        raise UserError(f"{old} cannot replace itself", subject=old, hint=hint)
    if old not in centrals:
        hint = f"run `ovenbird host add {new}`, then `ovenbird host remove {old}`"
        raise Refused(f"{old} is not a central host", code="not_central", subject=old, hint=hint)
    if new in hosts and new not in centrals:
        hint = f"give {new} the role central with `ovenbird apply`, then run `ovenbird host remove {old}`"
        raise Refused(
            f"{new} is already in the cluster, but is not a central host", code="not_central", subject=new, hint=hint
        )


def join_command(client: Client, new: str, spec: Mapping[str, Any]) -> str:
    """Return the join command that gives the new host the old host's roles and uplinks."""
    token = client.post("/v1/hosts/invite", {"host": new, "valid_s": VALID_S, "roles": spec["roles"]})["token"]
    uplinks = [f"--uplink {net}={interface}" for net, interface in (spec.get("uplinks") or {}).items()]
    return " ".join(["ovenbird join", token, "--roles", ",".join(spec["roles"]), *uplinks])


def await_members(client: Client, host: str) -> None:
    """Wait until a host has a running member of each database. All agents restart when it joins."""
    deadline_s = time.monotonic() + VALID_S
    while time.monotonic() < deadline_s:
        with suppress(OvenbirdError):
            databases = client.get("/v1/hosts")["databases"].values()
            is_up = [
                any(one["host"] == host and one["life"] == "lives" for one in database["members"])
                for database in databases
            ]
            if len(is_up) == DATABASES and all(is_up):
                return
        time.sleep(POLL_S)
    raise Timeout(f"{host} has not joined", subject=host, hint="run the command again to get a new join token")


def remove_with_retry(client: Client, host: str, *, force: bool) -> dict[str, Any]:
    """Remove a host, retrying while the API is unavailable: all agents restart after a join."""
    deadline_s = time.monotonic() + RETRY_S
    while True:
        try:
            return remove_host(client, host, dry_run=False, force=force)
        except Unavailable:
            if time.monotonic() > deadline_s:
                raise
        time.sleep(POLL_S)


def as_text(answer: Mapping[str, Any], left: Mapping[str, Any]) -> str:
    """Return the outcome, and the join command if the new host has yet to join."""
    lines = [removed_text(left)]
    if answer["dry_run"]:
        lines.append(f"{answer['new']} would join {'before' if answer['old_lives'] else 'after'} that")
    elif answer["join"] and not answer["old_lives"]:
        lines += [f"now run this on {answer['new']}:", answer["join"]]
    return "\n".join(lines)
