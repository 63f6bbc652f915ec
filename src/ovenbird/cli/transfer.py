"""`ovenbird import` and `ovenbird export`: on a central host, whose databases these are."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from ovenbird.cli.backup import NODE, ROOT, local_central
from ovenbird.cli.output import emit, output_option, say

if TYPE_CHECKING:
    from ovenbird.plan.transfer.nb_import import ImportPlan


@click.command("import", epilog="Example: ovenbird import tcp:192.0.2.10:6641 --dry-run")
@click.argument("source")
@click.option("--dry-run", is_flag=True, help="Show what would come, change nothing.")
@ROOT
@NODE
@output_option
def import_(source: str, dry_run: bool, root: Path, node: str, output: str) -> None:
    """Take over the networks of another OVN.

    SOURCE is its northbound database: a file, or the address of a server. Everything comes as it is, beside what is
    declared here, or nothing comes, and all that is in the way is told. What is here already stays as it is.
    """
    import asyncio
    import logging

    from ovenbird.central import transfer
    from ovenbird.model.layout import Layout
    from ovenbird.plan.transfer.missing_hosts import missing_host_warnings
    from ovenbird.plan.transfer.nb_import import plan_import

    logging.getLogger("ovenbird").addHandler(logging.NullHandler())  # errors say all that the client would log
    layout = Layout(root)
    cluster, _ = local_central(layout, node)

    async def taken() -> tuple[str, ImportPlan]:
        theirs = await transfer.read(source)
        found = plan_import(theirs, await transfer.read_own(layout))
        if found.operations and not dry_run:
            await transfer.commit(cluster, layout, found)
        return theirs.version, found

    version, found = asyncio.run(taken())
    notes = missing_host_warnings(found, cluster)
    told = {
        "schema": version,
        "rows": dict(found.coming),
        "names": {table: list(names) for table, names in found.names.items()},
        "here_already": found.here,
        "made_by_ovenbird": found.left_out,
        "notes": list(notes),
        "dry_run": dry_run,
    }
    emit(told, output, lambda: as_text(told))
    for note in notes:
        say(f"warning: {note}")


@click.command("export", epilog="Example: ovenbird export /root/ovn")
@click.argument("directory", type=click.Path(path_type=Path, file_okay=False))
@ROOT
@NODE
@output_option
def export(directory: Path, root: Path, node: str, output: str) -> None:
    """Write NB and SB as files that plain OVN can serve."""
    import asyncio

    from ovenbird.central import transfer
    from ovenbird.model.layout import Layout

    layout = Layout(root)
    local_central(layout, node)
    files = {database.short: str(file) for database, file in asyncio.run(transfer.export(layout, directory)).items()}
    emit({"files": files}, output, lambda: "\n".join(files.values()))


def as_text(told: dict[str, Any]) -> str:
    """Return what comes, what does not, and why."""
    verb = "would come" if told["dry_run"] else "came"
    lines = [f"{table}: {', '.join(names)}" for table, names in told["names"].items() if names]
    total = sum(told["rows"].values())
    lines.append(f"{total} rows {verb}: {', '.join(f'{count} {table}' for table, count in told['rows'].items())}")
    if not total:
        lines = ["nothing is missing here"]
    if told["here_already"]:
        lines.append(f"{told['here_already']} rows are here already, and stay as they are")
    if told["made_by_ovenbird"]:
        lines.append(
            f"{told['made_by_ovenbird']} rows were made by Ovenbird there, and stay there: "
            "`ovenbird backup restore`, or `ovenbird apply`, declares their networks here"
        )
    return "\n".join(lines)
