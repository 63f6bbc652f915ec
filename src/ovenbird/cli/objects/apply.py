"""`ovenbird apply` and `ovenbird plan`."""

from collections.abc import Callable
from typing import Any

import click

from ovenbird.cli.objects.manifests import FilesCommand, documents, files_option
from ovenbird.cli.shell.changes import (
    as_diff,
    as_lines,
    attachment_lines,
    effective,
    say_undo,
    summary,
    warn,
    widenings,
)
from ovenbird.cli.shell.options import WORD, apply_force_option, given, set_option, take_over_option
from ovenbird.cli.shell.output import emit, output_option, say
from ovenbird.cli.shell.servers import Servers
lazy from ovenbird.cli.shell.client_needs import say_client_needs
lazy from ovenbird.cli.status.wait import finish, shortfall, wait_for

APPLY_TIMEOUT_S = 120.0
"""Deadline for the change itself; 11,000 objects take a few seconds."""


def _change_options[F: Callable[..., Any]](command: F) -> F:
    """Add the options that `apply` and `plan` share, which are the arguments of `_request`."""
    for option in (
        apply_force_option,
        click.option("--detach", is_flag=True, help="Also detach the workloads of pruned ports."),
        take_over_option,
        click.option("--prune", is_flag=True, help="Delete the objects of the set that the files lack."),
        set_option,
        files_option(required=True),
    ):
        command = option(command)
    return command


def _request(
    *, files: tuple[str, ...], recursive: bool, set_: str | None, prune: bool, **flags: bool
) -> dict[str, Any]:
    if prune and not set_:
        raise click.UsageError("--prune needs --set NAME, which says whose objects it may delete")
    found = documents(files, recursive=recursive, needs_all=prune)
    return {"documents": found, "force": flags["force"], **given(set=set_, prune=prune, **flags)}


@click.command(cls=FilesCommand, epilog="Example: ovenbird apply -f networks.yaml ports/ --wait")
@_change_options
@click.option(
    "--if-revision", type=click.IntRange(min=0), metavar="N", help="Change nothing unless the cluster is at revision N."
)
@click.option("-m", "--message", type=WORD, help="Text that `ovenbird events` shows with the change.")
@click.option("--dry-run", is_flag=True, help="Validate and show the outcome without changing anything.")
@click.option(
    "--wait", "wait_", is_flag=True, help="Wait until every chassis has applied the change, as `ovenbird wait` does."
)
@click.option(
    "--timeout", "timeout_s", default=30.0, show_default=True, metavar="SECONDS", help="Time limit for --wait."
)
@output_option
@click.pass_context
def apply(
    ctx: click.Context,
    /,
    if_revision: int | None,
    message: str | None,
    dry_run: bool,
    wait_: bool,
    timeout_s: float,
    output: str,
    **change: Any,
) -> None:
    """Create or update the objects in manifest files.

    All files are applied in one transaction: if any object is invalid, nothing is changed. Objects that are not in the
    files are deleted only with --set and --prune; see `ovenbird docs git`.
    """
    servers: Servers = ctx.obj
    body = {**_request(**change), "dry_run": dry_run, **given(if_revision=if_revision, message=message)}
    client = servers.client()
    answer = client.post("/v1/apply", body, timeout_s=APPLY_TIMEOUT_S)
    changes = answer["changes"]
    text = "\n".join(filter(None, (as_lines(changes, dry_run=dry_run), *attachment_lines(answer, dry_run=dry_run))))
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
@_change_options
@click.option("--exit-code", is_flag=True, help="Exit with 1 if there are changes, as diff does.")
@output_option
@click.pass_context
def plan(ctx: click.Context, /, exit_code: bool, output: str, **change: Any) -> None:
    """Show what apply would change.

    Compares the manifests with the cluster's desired state, field by field: + marks an object to create, ~ one to
    update, and - one to prune. Nothing is changed. Invalid input fails as it would with apply.
    """
    servers: Servers = ctx.obj
    body = {**_request(**change), "dry_run": True}
    answer = servers.client().post("/v1/apply", body, timeout_s=APPLY_TIMEOUT_S)
    changes = answer["changes"]
    warn(answer, with_widenings=False)  # they are part of the plan

    def render() -> str:
        end = f"Plan: {summary(changes, planned=True)} (against revision {answer['revision']})."
        return "\n".join(
            filter(None, (as_diff(changes), *attachment_lines(answer, dry_run=True), *widenings(answer), end))
        )

    emit(answer, output, render)
    if exit_code and effective(changes):
        ctx.exit(1)
