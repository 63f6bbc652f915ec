"""`ovenbird delete`."""

from collections.abc import Sequence

import click

from ovenbird.cli.objects.apply import APPLY_TIMEOUT_S
from ovenbird.cli.objects.manifests import FilesCommand, documents, files_option
from ovenbird.cli.shell.changes import as_lines, say_undo, summary, warn
from ovenbird.cli.shell.groups import example_list
from ovenbird.cli.shell.kinds import named, objects_argument
from ovenbird.cli.shell.options import force_option, given, set_option, take_over_option
from ovenbird.cli.shell.output import emit, output_option, say
from ovenbird.cli.shell.servers import Servers
from ovenbird.client.client import Client, path_to
lazy from ovenbird.model.manifests.documents import parse_documents

Wanted = Sequence[tuple[str, str]]


@click.command(
    cls=FilesCommand,
    epilog=example_list("ovenbird delete port vm1 vm2", "ovenbird delete port/vm1", "ovenbird delete -f networks.yaml"),
)
@objects_argument(required=False)
@files_option(required=False)
@click.option("--dry-run", is_flag=True, help="Validate and show the outcome without changing anything.")
@click.option("--detach", is_flag=True, help="Also detach the ports' workloads.")
@click.option("--ignore-not-found", is_flag=True, help="Skip objects that do not exist.")
@set_option
@take_over_option
@force_option
@output_option
@click.pass_obj
def delete(
    servers: Servers,
    words: tuple[str, ...],
    files: tuple[str, ...],
    recursive: bool,
    set_: str | None,
    take_over: bool,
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
    texts = documents(files, recursive=recursive) if files else []
    client = servers.client()
    if texts and ignore_not_found:
        wanted, texts = _keys(texts), []
    if ignore_not_found:
        wanted = _existing(client, wanted)
    objects = [{"kind": one, "name": name} for one, name in wanted]
    body = {"force": force, "dry_run": dry_run, **({"documents": texts} if texts else {"objects": objects})}
    body |= given(set=set_, take_over=take_over)
    answer = client.post(path_to("delete"), body | {"detach": detach}, timeout_s=APPLY_TIMEOUT_S)
    changes, detached = answer["changes"], [each["port"] for each in answer.get("detached", ())]
    if detached:
        lines = (f"Port/{port} detached" for port in detached)
        say(f"would detach first: {', '.join(detached)}" if dry_run else "\n".join(lines))
    warn(answer)
    emit(answer, output, lambda: as_lines(changes, dry_run=dry_run))
    say(f"{summary(changes, planned=dry_run)} (revision {answer['revision']})")
    say_undo(answer)


def _keys(texts: Sequence[dict[str, str]]) -> list[tuple[str, str]]:
    """Return the keys of the objects in the manifests."""
    return list(dict.fromkeys(each.key for one in texts for each in parse_documents(one["text"], one["file"])))


def _existing(client: Client, wanted: Wanted) -> list[tuple[str, str]]:
    existing = {(one["kind"], one["name"]) for one in client.get(path_to("objects"))["objects"]}
    for kind, name in wanted:
        if (kind, name) not in existing:
            say(f"{kind}/{name} does not exist")
    return [each for each in wanted if each in existing]
