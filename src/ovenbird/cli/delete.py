"""`ovenbird delete`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import click

from ovenbird.cli.apply import APPLY_TIMEOUT_S
from ovenbird.cli.changes import as_lines, summary
from ovenbird.cli.force import force_option
from ovenbird.cli.help_text import example_list
from ovenbird.cli.kinds import named, objects_argument
from ovenbird.cli.manifests import FilesCommand, documents, files_option
from ovenbird.cli.output import emit, output_option, say
from ovenbird.cli.servers import Servers
from ovenbird.client.client import Client, path_to
from ovenbird.model.errors import Refused

Wanted = Sequence[tuple[str, str]]


@click.command(
    cls=FilesCommand,
    epilog=example_list("ovenbird delete port vm1 vm2", "ovenbird delete port/vm1", "ovenbird delete -f networks.yaml"),
)
@objects_argument(required=False)
@files_option(required=False)
@click.option("--dry-run", is_flag=True, help="Validate and show the outcome without changing anything.")
@click.option("--detach", is_flag=True, help="Detach the ports' workloads first.")
@click.option("--ignore-not-found", is_flag=True, help="Skip objects that do not exist.")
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

    Name the objects by KIND and NAME, or use -f to delete the objects in manifest files. All are deleted in one
    transaction: if a remaining object still refers to one of them, nothing is deleted and the error lists the
    references. A port that a running guest uses is not deleted without --force.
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
        say(f"would detach first: {', '.join(attached)}")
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
    """Return the keys of the objects in the manifests."""
    from ovenbird.model.documents import parse_documents

    return list(dict.fromkeys(each.key for one in given for each in parse_documents(one["text"], one["file"])))


def _existing(client: Client, wanted: Wanted) -> list[tuple[str, str]]:
    existing = {(one["kind"], one["name"]) for one in client.get(path_to("objects"))["objects"]}
    for kind, name in wanted:
        if (kind, name) not in existing:
            say(f"{kind}/{name} does not exist")
    return [each for each in wanted if each in existing]


def _simulated_response(client: Client, wanted: Wanted) -> dict[str, Any]:
    """Return the dry-run response as if the workloads were detached. Everything else has been validated."""
    revision = client.get(path_to("objects"), query={"kind": "Router"})["revision"]
    changes = [{"kind": kind, "name": name, "action": "delete", "fields": {}} for kind, name in wanted]
    return {"revision": revision, "changes": changes, "widens": [], "warnings": []}


def _attached(client: Client, body: dict[str, Any]) -> list[str]:
    """Return the ports whose deletion is blocked only by an attachment. Raises any other error."""
    try:
        client.post(path_to("delete"), {**body, "dry_run": True}, timeout_s=APPLY_TIMEOUT_S)
    except Refused as error:
        if error.code != "attached":
            raise
        return [problem.name for problem in error.problems]
    return []
