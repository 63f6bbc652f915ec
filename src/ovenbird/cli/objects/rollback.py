"""`ovenbird rollback`."""

import click

from ovenbird.cli.objects.apply import APPLY_TIMEOUT_S
from ovenbird.cli.shell.changes import as_diff, as_lines, attachment_lines, say_undo, summary, warn
from ovenbird.cli.shell.groups import example_list
from ovenbird.cli.shell.options import force_option
from ovenbird.cli.shell.output import emit, output_option, say
from ovenbird.cli.shell.servers import Servers


@click.command(epilog=example_list("ovenbird rollback 41 --dry-run", "ovenbird rollback 41"))
@click.argument("revision", type=click.IntRange(min=0))
@click.option("--dry-run", is_flag=True, help="Validate and show what would change, without changing anything.")
@force_option
@output_option
@click.pass_obj
def rollback(servers: Servers, revision: int, dry_run: bool, force: bool, output: str) -> None:
    """Return the network objects to an earlier revision.

    REVISION is the revision to return to, and all later ones are undone: to undo revision 42, roll back to 41.
    `ovenbird events` lists the revisions.

    Deleted objects come back with their addresses, MAC addresses and attachments, changed objects are reverted, and
    objects that were created since are deleted. Host and Cluster objects are not changed. The rollback is one new
    revision, which can be rolled back in turn.
    """
    body = {"revision": revision, "dry_run": dry_run, "force": force}
    answer = servers.client().post("/v1/rollback", body, timeout_s=APPLY_TIMEOUT_S)
    changes, before = answer["changes"], answer["from_revision"]
    warn(answer)

    def render() -> str:
        objects = as_diff(changes) if dry_run else as_lines(changes, dry_run=False)
        return "\n".join(filter(None, (objects, *attachment_lines(answer, dry_run=dry_run))))

    emit(answer, output, render)
    if revision == before:
        how = f"; to undo it, run `ovenbird rollback {revision - 1}`" if revision else ""
        say(f"nothing to do: {revision} is the current revision{how}")
    elif not changes:
        say(f"the network objects are already as they were at revision {revision}")
    else:
        undone = f"revision {before}" if before == revision + 1 else f"revisions {revision + 1} to {before}"
        what = f"to the state at revision {revision}, undoing {undone}: {summary(changes, planned=dry_run)}"
        say(f"would return {what}" if dry_run else f"returned {what} (revision {answer['revision']})")
        say_undo(answer)
