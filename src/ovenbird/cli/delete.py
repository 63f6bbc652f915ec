"""`ovenbird delete`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import click

from ovenbird.cli.apply import APPLY_TIMEOUT_S
from ovenbird.cli.changes import as_lines, summary
from ovenbird.cli.force import force_option
from ovenbird.cli.kinds import named, objects_argument
from ovenbird.cli.manifests import FilesCommand, documents, files_option
from ovenbird.cli.output import emit, output_option, say
from ovenbird.cli.servers import Servers
from ovenbird.client.client import Client, path_to
from ovenbird.model.errors import Refused

Wanted = Sequence[tuple[str, str]]


@click.command(
    cls=FilesCommand,
    epilog="Examples: ovenbird delete port vm1 vm2 · ovenbird delete port/vm1 · ovenbird delete -f networks.yaml",
)
@objects_argument(required=False)
@files_option(required=False)
@click.option("--dry-run", is_flag=True, help="Check and show the outcome, change nothing.")
@click.option("--detach", is_flag=True, help="Detach the workloads of ports first.")
@click.option("--ignore-not-found", is_flag=True, help="Leave out what does not exist.")
@force_option
@output_option
@click.pass_obj
def delete(
    servers: Servers,
    words: tuple[str, ...],
    files: tuple[str, ...],
    dry_run: bool,
    detach: bool,
    ignore_not_found: bool,
    force: bool,
    output: str,
) -> None:
    """Delete declared objects.

    By KIND and NAMEs, or all those that files name. It is one change: if any of them is still used by something that
    stays, nothing is deleted and the users are named. A port that a guest is running on is not deleted either.
    """
    kind, wanted = named(words) if words else ("", [])
    if bool(files) == bool(words) or (kind and not wanted):
        raise click.UsageError("give either KIND and NAMEs, or -f FILE")
    given = documents(files) if files else []
    client = servers.client()
    if given and (detach or ignore_not_found):
        wanted, given = _keys(given), []
    if ignore_not_found:
        wanted = _existing(client, wanted)
    objects = [{"kind": one, "name": name} for one, name in wanted]
    body = {"force": force, **({"documents": given} if given else {"objects": objects})}
    attached = _attached(client, body) if detach else []
    if attached and dry_run:
        say(f"to be detached first: {', '.join(attached)}")
        answer = _simulated_response(client, wanted)
    else:
        for port in attached:
            client.delete(path_to("attachments", port))
            say(f"Port/{port} detached")
        answer = client.post(path_to("delete"), {**body, "dry_run": dry_run}, timeout_s=APPLY_TIMEOUT_S)
    changes = answer["changes"]
    emit(answer, output, lambda: as_lines(changes, dry_run=dry_run))
    say(f"{summary(changes, planned=dry_run)} (revision {answer['revision']})")


def _keys(given: Sequence[dict[str, str]]) -> list[tuple[str, str]]:
    """Return the objects that files name."""
    from ovenbird.model.documents import parse_documents

    return list(dict.fromkeys(each.key for one in given for each in parse_documents(one["text"], one["file"])))


def _existing(client: Client, wanted: Wanted) -> list[tuple[str, str]]:
    there = {(one["kind"], one["name"]) for one in client.get(path_to("objects"))["objects"]}
    for kind, name in wanted:
        if (kind, name) not in there:
            say(f"{kind}/{name} does not exist")
    return [each for each in wanted if each in there]


def _simulated_response(client: Client, wanted: Wanted) -> dict[str, Any]:
    """Return what the API would answer if the workloads were detached: all else has been checked."""
    revision = client.get(path_to("objects"), query={"kind": "Router"})["revision"]
    changes = [{"kind": kind, "name": name, "action": "delete", "fields": {}} for kind, name in wanted]
    return {"revision": revision, "changes": changes, "warnings": []}


def _attached(client: Client, body: dict[str, Any]) -> list[str]:
    """Return the ports that only their workloads keep from being deleted; raises what else is in the way."""
    try:
        client.post(path_to("delete"), {**body, "dry_run": True}, timeout_s=APPLY_TIMEOUT_S)
    except Refused as error:
        if error.code != "attached":
            raise
        return [problem.name for problem in error.problems]
    return []
