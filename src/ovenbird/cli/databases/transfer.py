"""`ovenbird db import` and `ovenbird db export`: they work on a central host's local databases."""

from pathlib import Path
from typing import Any
lazy import asyncio
lazy import logging

import click

from ovenbird.cli.databases.backup import NODE, ROOT, local_central
from ovenbird.cli.shell.output import emit, output_option, say
lazy from ovenbird.central.backups import transfer
lazy from ovenbird.model.layout import Layout
lazy from ovenbird.plan.transfer.missing_hosts import missing_host_warnings
lazy from ovenbird.plan.transfer.nb_import import ImportPlan, plan_import


@click.command("import", epilog="Example: ovenbird db import tcp:192.0.2.10:6641 --dry-run")
@click.argument("source")
@click.option("--dry-run", is_flag=True, help="Show what would be imported without changing anything.")
@ROOT
@NODE
@output_option
def import_(source: str, dry_run: bool, root: Path, node: str, output: str) -> None:
    """Import the networks of another OVN deployment.

    SOURCE is its northbound database: a file, or the address of a server. The rows are copied unchanged, alongside the
    objects declared here, and existing rows are not modified. If there are conflicts, all of them are reported and
    nothing is imported. Run this on a central host.
    """
    logging.getLogger("ovenbird").addHandler(
        logging.NullHandler()
    )  # our errors already include what the client would log
    layout = Layout(root)
    cluster, _ = local_central(layout, node)

    async def taken() -> tuple[str, ImportPlan]:
        theirs = await transfer.read(source)
        found = plan_import(theirs, await transfer.read_own(layout))
        if found.operations and not dry_run:
            await transfer.commit(cluster, layout, found)
        return theirs.version, found

    version, found = asyncio.run(taken())
    notes = missing_host_warnings(found.operations, cluster)
    result = {
        "schema": version,
        "rows": dict(found.coming),
        "names": {table: list(names) for table, names in found.names.items()},
        "here_already": found.here,
        "made_by_ovenbird": found.left_out,
        "notes": list(notes),
        "dry_run": dry_run,
    }
    emit(result, output, lambda: as_text(result))
    for note in notes:
        say(f"warning: {note}")


@click.command("export", epilog="Example: ovenbird db export /root/ovn")
@click.argument("directory", type=click.Path(path_type=Path, file_okay=False))
@ROOT
@NODE
@output_option
def export(directory: Path, root: Path, node: str, output: str) -> None:
    """Export NB and SB as standalone database files.

    OVN can serve the files in DIRECTORY without Ovenbird. Run this on a central host. To export the declared objects as
    manifests instead, use `ovenbird get -o yaml`.
    """
    layout = Layout(root)
    local_central(layout, node)
    files = {database.short: str(file) for database, file in asyncio.run(transfer.export(layout, directory)).items()}
    emit({"files": files}, output, lambda: "\n".join(files.values()))


def as_text(result: dict[str, Any]) -> str:
    """Return what was imported, what was skipped, and why."""
    verb = "would be imported" if result["dry_run"] else "imported"
    lines = [f"{table}: {', '.join(names)}" for table, names in result["names"].items() if names]
    total = sum(result["rows"].values())
    lines.append(f"{total} rows {verb}: {', '.join(f'{count} {table}' for table, count in result['rows'].items())}")
    if not total:
        lines = ["nothing to import"]
    if result["here_already"]:
        lines.append(f"{result['here_already']} rows already exist here and are left unchanged")
    if result["made_by_ovenbird"]:
        lines.append(
            f"{result['made_by_ovenbird']} rows were skipped because Ovenbird created them in the source: declare "
            "their networks here with `ovenbird backup restore` or `ovenbird apply`"
        )
    return "\n".join(lines)
