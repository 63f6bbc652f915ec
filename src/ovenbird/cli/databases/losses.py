"""`ovenbird db lost` and `ovenbird db acknowledge`: acknowledged changes that a database has lost."""

from collections.abc import Iterator, Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Any

import click

from ovenbird.cli.shell.groups import example_list
from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.output import emit, output_option, table
from ovenbird.cli.shell.servers import Servers
from ovenbird.client.client import path_to
from ovenbird.model.errors import UserError
lazy from ovenbird.central.databases.archives import read_archive_record
lazy from ovenbird.model.layout import Layout


@click.command(epilog=example_list("ovenbird db lost", "ovenbird db lost 5f3a9c1e > lost.yaml"))
@click.argument("loss", metavar="[ID]", type=WORD, required=False)
@click.option("--root", type=click.Path(path_type=Path), default=Path("/"), hidden=True)
@output_option
@click.pass_obj
def lost(servers: Servers, loss: str | None, root: Path, output: str) -> None:
    """Show acknowledged changes that a database has lost.

    Without ID, lists the losses that have not been acknowledged. With ID, prints the lost objects as a manifest for
    `ovenbird apply`; run that as root on the host that has the archive. Comments name what a manifest cannot express:
    deleted objects, other requests, and the NB rows of other systems.
    """
    if loss is None:
        answer = servers.client().get("/v1/losses")
        rows = [[one["id"], one["host"], one["summary"]] for one in answer["losses"]]
        emit(answer, output, lambda: table(["id", "host", "loss"], rows) if rows else "no unacknowledged losses")
    else:
        found = _read(loss, root)
        emit(found, output, lambda: "\n".join([*(f"# {line}" for line in _comments(found)), found["manifest"]]).strip())


@click.command(epilog="Example: ovenbird db acknowledge 5f3a9c1e")
@click.argument("loss", metavar="ID", type=WORD)
@output_option
@click.pass_obj
def acknowledge(servers: Servers, loss: str, output: str) -> None:
    """End the warning and the alert about lost changes.

    Run this once you have applied the changes again, or have decided not to. The archive stays until you delete it.
    """
    answer = servers.client().delete(path_to("losses", loss))
    emit(answer, output, lambda: f"acknowledged {loss}; the archive stays in {answer['archive']} on {answer['host']}")


def _read(loss: str, root: Path) -> dict[str, Any]:
    directory = Layout(root).archive_records
    try:
        record = read_archive_record(directory / f"{loss}.json") if loss.isalnum() else None
    except PermissionError as error:
        raise UserError(
            f"reading {directory} requires root", code="not_root", hint=f"sudo ovenbird db lost {loss}"
        ) from error
    except OSError:
        record = None
    if record is None or record.lost is None:
        hint = "`ovenbird db lost` shows the host that has it; run this command there"
        raise UserError(f"this host has no record of the loss {loss}", code="not_found", subject=loss, hint=hint)
    return {"id": loss, "database": record.database.short, "archive": record.archive, **asdict(record.lost)}


def _comments(found: Mapping[str, Any]) -> Iterator[str]:
    yield f"Changes that {found['database']} has lost. The only copy is in {found['archive']}."
    if found["is_partial"]:
        yield "More may be lost than is listed here: compare with the system that made the changes."
    for revision, names in found["revisions"].items():
        yield f"Revision {revision}: {', '.join(names) or 'too large to list'}"
    if found["deleted"]:
        yield f"To repeat the deletions: ovenbird delete --ignore-not-found {' '.join(found['deleted'])}"
    for title, lines in (("Request", found["requests"]), ("Row", found["rows"])):
        yield from (f"{title}: {' '.join(line.split())}" for line in lines)  # a line break would end the comment
