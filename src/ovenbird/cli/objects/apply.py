"""`ovenbird apply` and `ovenbird plan`."""

import click

from ovenbird.cli.objects.manifests import FilesCommand, documents, files_option
from ovenbird.cli.shell.changes import as_diff, as_lines, effective, say_undo, summary, warn, widenings
from ovenbird.cli.shell.options import apply_force_option
from ovenbird.cli.shell.output import emit, output_option, say
from ovenbird.cli.shell.servers import Servers
lazy from ovenbird.cli.shell.client_needs import say_client_needs
lazy from ovenbird.cli.status.wait import finish, shortfall, wait_for

APPLY_TIMEOUT_S = 120.0
"""Deadline for the change itself; 11,000 objects take a few seconds."""


@click.command(cls=FilesCommand, epilog="Example: ovenbird apply -f networks.yaml ports/ --wait")
@files_option(required=True)
@click.option("--dry-run", is_flag=True, help="Validate and show the outcome without changing anything.")
@click.option(
    "--wait", "wait_", is_flag=True, help="Wait until every chassis has applied the change, as `ovenbird wait` does."
)
@click.option(
    "--timeout", "timeout_s", default=30.0, show_default=True, metavar="SECONDS", help="Time limit for --wait."
)
@apply_force_option
@output_option
@click.pass_context
def apply(
    ctx: click.Context, files: tuple[str, ...], dry_run: bool, wait_: bool, timeout_s: float, force: bool, output: str
) -> None:
    """Create or update the objects in manifest files.

    All files are applied in one transaction: if any object is invalid, nothing is changed. Objects that are not in the
    files are never deleted; use `ovenbird delete` for that.
    """
    servers: Servers = ctx.obj
    body = {"documents": documents(files), "dry_run": dry_run, "force": force}
    client = servers.client()
    answer = client.post("/v1/apply", body, timeout_s=APPLY_TIMEOUT_S)
    changes = answer["changes"]
    text = as_lines(changes, dry_run=dry_run)
    warn(answer)
    if not dry_run and any(one["kind"] in ("Host", "Cluster") and one["action"] != "unchanged" for one in changes):
        say_client_needs(client)
    counts = f"{summary(changes, planned=dry_run)} (revision {answer['revision']})"
    if not wait_ or dry_run:
        emit(answer, output, lambda: text)
        say(counts)
        say_undo(answer)
        return

    say(f"{counts}; waiting for the hosts")
    say_undo(answer)
    realised = wait_for(client, answer["revision"], timeout_s)
    finish(ctx, {**answer, "realised": realised}, output, text, shortfall(realised, timeout_s))
    say(f"done: the running hosts have applied revision {answer['revision']}")


@click.command(cls=FilesCommand, epilog="Example: ovenbird plan -f networks.yaml --exit-code")
@files_option(required=True)
@click.option("--exit-code", is_flag=True, help="Exit with 1 if there are changes, as diff does.")
@apply_force_option
@output_option
@click.pass_context
def plan(ctx: click.Context, files: tuple[str, ...], exit_code: bool, force: bool, output: str) -> None:
    """Show what apply would change.

    Compares the manifests with the cluster's desired state, field by field: + marks an object to create, and ~ an
    object to update. Nothing is changed. Invalid input fails as it would with apply.
    """
    servers: Servers = ctx.obj
    body = {"documents": documents(files), "dry_run": True, "force": force}
    answer = servers.client().post("/v1/apply", body, timeout_s=APPLY_TIMEOUT_S)
    changes = answer["changes"]
    warn(answer, with_widenings=False)  # they are part of the plan

    def render() -> str:
        end = f"Plan: {summary(changes, planned=True)} (against revision {answer['revision']})."
        return "\n".join(filter(None, (as_diff(changes), *widenings(answer), end)))

    emit(answer, output, render)
    if exit_code and effective(changes):
        ctx.exit(1)
