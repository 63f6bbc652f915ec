"""`ovenbird plan`."""

from __future__ import annotations

import click

from ovenbird.cli.objects.apply import APPLY_TIMEOUT_S
from ovenbird.cli.objects.manifests import FilesCommand, documents, files_option
from ovenbird.cli.shell.changes import as_diff, effective, summary, warn, widenings
from ovenbird.cli.shell.force import apply_force_option
from ovenbird.cli.shell.output import emit, output_option
from ovenbird.cli.shell.servers import Servers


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
