"""`ovenbird backup create|list|verify|restore`: on a central host, whose databases and files these are."""

from __future__ import annotations

import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from ovenbird.cli.changes import as_lines, summary, warn
from ovenbird.cli.force import force_option
from ovenbird.cli.output import emit, output_option, say, table
from ovenbird.cli.servers import Servers

if TYPE_CHECKING:
    from ovenbird.central.backups import BackupMetadata, Backups
    from ovenbird.model.cluster import Cluster, Host
    from ovenbird.model.layout import Layout

RESTORE_TIMEOUT_S = 120.0
FILE = click.Path(path_type=Path)
STDOUT = Path("-")
ROOT = click.option("--root", type=click.Path(path_type=Path), default=Path("/"), hidden=True)
NODE = click.option("--node", default="", hidden=True)


@click.group()
def backup() -> None:
    """Keep what is declared, and bring it back.

    Each central host makes a backup every hour, and keeps those of a day, one a day for two weeks and one a week for
    twelve.
    """


@backup.command(epilog="Example: ovenbird backup create /mnt/safe/before-the-change.tar.gz")
@click.argument("file", type=FILE, required=False)
@ROOT
@NODE
@output_option
def create(file: Path | None, root: Path, node: str, output: str) -> None:
    """Make a backup now, into FILE if one is given; - is stdout, for a copy on another machine."""
    import asyncio

    backups = _local_backups(root, node)
    if file == STDOUT:
        return _send(backups)
    made, about = asyncio.run(backups.make(file.absolute() if file else None))
    emit({"file": str(made), **_as_json(about)}, output, lambda: str(made))


def _send(backups: Backups) -> None:
    """Write a backup to stdout, once it is whole."""
    import asyncio
    import shutil
    import sys

    from ovenbird.model.errors import UserError

    if sys.stdout.isatty():
        raise UserError("a backup is not for a terminal", hint="ssh c1 ovenbird backup create - > FILE")
    with backups.scratch_directory() as directory:
        made, about = asyncio.run(backups.make(directory / "made"))
        with made.open("rb") as content:
            shutil.copyfileobj(content, sys.stdout.buffer)
    say(as_text(about))


@backup.command("list", epilog="Example: ovenbird backup list")
@output_option
def list_(output: str) -> None:
    """List the backups that this host keeps."""
    found: list[dict[str, Any]] = [
        {"file": str(file), "made_s": made_s, "bytes": file.stat().st_size}
        for made_s, file in _local_backups().times().items()
    ]
    rows = [[_format_time(one["made_s"]), f"{one['bytes'] / 1e6:.1f} MB", one["file"]] for one in found]
    emit({"backups": found}, output, lambda: table(["made", "size", "file"], rows))


@backup.command(epilog="Example: ovenbird backup verify /mnt/safe/before-the-change.tar.gz")
@click.argument("file", type=FILE)
@output_option
def verify(file: Path, output: str) -> None:
    """Open every database in FILE, and tell what it holds."""
    import asyncio

    from ovenbird.central import backups

    about = asyncio.run(backups.verify(file))
    emit(_as_json(about), output, lambda: as_text(about))


@backup.command(epilog="Example: ovenbird backup restore FILE --dry-run")
@click.argument("file", type=FILE)
@click.option("--dry-run", is_flag=True, help="Show what would change, change nothing.")
@click.option("--from-other-cluster", "is_others", is_flag=True, help="Also where other networks are declared.")
@force_option
@output_option
@click.pass_obj
def restore(servers: Servers, file: Path, dry_run: bool, is_others: bool, force: bool, output: str) -> None:
    """Declare again what was declared when FILE was made, into this or another cluster.

    What is gone comes back with its addresses, what was changed becomes as it was, and workloads are attached again.
    Objects that are newer stay. Hosts and settings of the cluster are not touched.
    """
    import asyncio

    from ovenbird.central import backups

    about, rows = asyncio.run(backups.read_desired_state(file))
    body = {"rows": rows, "dry_run": dry_run, "force": force, "cluster": "" if is_others else about.cluster}
    answer = servers.client().post("/v1/restore", body, timeout_s=RESTORE_TIMEOUT_S)
    changes = answer["changes"]
    warn(answer)
    emit(answer, output, lambda: as_lines(changes, dry_run=dry_run))
    say(f"{summary(changes, planned=dry_run)} (as cluster {about.cluster} was on {_format_time(about.made_s)})")


def _local_backups(root: Path = Path("/"), node: str = "") -> Backups:
    from ovenbird.central.backups import Backups
    from ovenbird.model.layout import Layout

    layout = Layout(root)
    cluster, host = local_central(layout, node)
    return Backups(cluster.name, host.name, layout)


def local_central(layout: Layout, node: str = "") -> tuple[Cluster, Host]:
    """Return the cluster and this host. Raises UserError where there are no databases."""
    from ovenbird.agent.cluster_config import read_cluster_config
    from ovenbird.agent.identity import find_host, node_name
    from ovenbird.model.errors import UserError

    cluster = read_cluster_config(layout).cluster
    host = find_host(cluster, node_name(layout, node))
    if not host.is_central:
        hint = f"type it on {cluster.centrals[0].name}"
        raise UserError(f"{host.name} keeps no databases", subject=host.name, hint=hint)
    return cluster, host


def _as_json(about: BackupMetadata) -> dict[str, Any]:
    from dataclasses import asdict

    return asdict(about)


def as_text(about: BackupMetadata) -> str:
    """Return what a backup holds."""
    counts = f"{about.rows['ovenbird']} declared objects, {about.rows['nb']} ports in NB, {about.rows['sb']} in SB"
    return f"whole: {about.cluster} as {about.host} had it on {_format_time(about.made_s)}, revision {about.revision}: {counts}"


def _format_time(at_s: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(at_s))
