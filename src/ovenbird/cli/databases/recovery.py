"""`ovenbird db recover`: rebuilds the databases from this host's copies after a permanent loss of quorum."""

from contextlib import suppress
from pathlib import Path
from typing import Any
lazy import asyncio
lazy from collections.abc import Sequence

import click

from ovenbird.cli.shell.output import emit, output_option, say
lazy from ovenbird.agent.cluster_config import read_cluster_config
lazy from ovenbird.agent.identity import find_host, node_name
lazy from ovenbird.central.active_backup.promotion import force_local_promotion
lazy from ovenbird.central.clients import KnownClients
lazy from ovenbird.central.databases.probes import local_raft_statuses
lazy from ovenbird.central.raft.recovery import request_recovery, settled_survey, with_consistency
lazy from ovenbird.central.raft.skipped import skipped_changes
lazy from ovenbird.model.cluster import Database
lazy from ovenbird.model.errors import Down, Timeout
lazy from ovenbird.model.layout import Layout
lazy from ovenbird.plan.raft.recovery import DatabaseCopies, databases_to_recover
lazy from ovenbird.process.atomic_file import read_or_empty
lazy from ovenbird.process.progress import database_workers, idle_timeout

DONE_S = 60.0
POLL_S = 0.5
MAX_PRINTED = 50
"""Skipped changes of one database. One entry can have thousands of rows."""


@click.command(epilog="Example: ovenbird db recover --without c2 --without c3")
@click.option(
    "--without", "gone", multiple=True, metavar="HOST", help="A host that is permanently lost. Repeat for each one."
)
@click.option("--inconsistent", is_flag=True, help="Also recover databases in which too many members are inconsistent.")
@click.option("--root", type=click.Path(path_type=Path), default=Path("/"), hidden=True)
@click.option("--node", default="", hidden=True)
@output_option
def recover(gone: tuple[str, ...], root: Path, node: str, output: str, *, inconsistent: bool) -> None:
    """Recover the databases after a permanent loss of quorum.

    Run this on a surviving central host. Without options, it only diagnoses the problem and changes nothing. Hosts that
    are merely offline need no recovery: the databases resume automatically once enough of them are back.

    Recovery makes this host's copy the content of the cluster. Traffic is not interrupted, and the old database files
    are archived.
    """
    layout = Layout(root)
    cluster = read_cluster_config(layout).cluster
    host = find_host(cluster, node_name(layout, node))
    skipped: dict[str, list[str]] = {}
    if cluster.is_active_backup:
        asyncio.run(force_local_promotion(host.name, gone, layout))
        databases = tuple(Database)
    else:
        settled = asyncio.run(settled_survey(cluster, host.name, gone, layout))
        seen = [asyncio.run(with_consistency(cluster, layout, each)) for each in settled]
        databases = databases_to_recover(host.name, gone, seen, inconsistent=inconsistent)
        chosen = [copies for copies in seen if copies.database in databases]
        skipped = _skipped(layout, chosen, host.name)  # before the recovery compacts the log
        for copies in chosen:
            request_recovery(layout, copies, host.name)
    asyncio.run(_await_done(layout, databases, is_active_backup=cluster.is_active_backup))
    recovered = [database.short for database in databases]
    result = {"host": host.name, "recovered": recovered, "without": sorted(gone), "skipped": skipped}
    emit(result, output, lambda: as_text(result, is_active_backup=cluster.is_active_backup))
    for client in () if cluster.is_active_backup else KnownClients(layout).current({}):
        if set(client.databases).intersection(recovered):
            say(f"warning: restart client {client.name}, then run `ovenbird client confirm {client.name}`")


def _skipped(layout: Layout, chosen: Sequence[DatabaseCopies], host: str) -> dict[str, list[str]]:
    """Return the changes that this host's inconsistent members lack. ovn-northd and the chassis write SB again."""
    inconsistent = (copies.database for copies in chosen if copies.member_on(host).is_inconsistent)
    return {
        database.short: skipped_changes(layout.database_file(database))
        for database in inconsistent
        if database is not Database.SB
    }


async def _await_done(layout: Layout, databases: Sequence[Database], *, is_active_backup: bool) -> None:
    """Wait until the recovered databases are served or, with active-backup, Pacemaker has promoted this host."""

    async def is_left(database: Database) -> bool:
        if is_active_backup:
            return not layout.databases_active.exists()
        if layout.recovery_request(database).exists():
            return True
        if error := read_or_empty(layout.recovery_failure(database)):
            message = f"the new file of {database.short} cannot be built; the old one is unchanged"
            hint = "free disk space or memory (`ovenbird docs sizing#large-databases`), then run this command again"
            raise Down(message, code="not_recovered", subject=database.short, evidence=error, hint=hint)
        status = (await local_raft_statuses(layout)).get(database)
        return status is None or not status.is_serving

    left = [database.short for database in databases]
    with suppress(TimeoutError):
        async with idle_timeout(DONE_S, database_workers(layout)):
            while left := [database.short for database in databases if await is_left(database)]:
                await asyncio.sleep(POLL_S)
            return
    raise Timeout(
        f"not recovered yet: {', '.join(left)}",
        subject=left[0],
        hint="this host's agent completes the recovery once it runs; check `systemctl status ovenbird` and its log",
    )


def as_text(result: dict[str, Any], *, is_active_backup: bool) -> str:
    """Return the outcome and the next step."""
    hosts = ", ".join(result["without"])
    never = (
        f"{hosts}: never start these hosts with their old disks while {result['host']} is offline\n" if hosts else ""
    )
    if is_active_backup:
        return (
            f"{', '.join(result['recovered'])}: the replicas on {result['host']} were promoted and are now active\n"
            f"{never}next: check `ovenbird status`; hosts that join or return become standbys"
        )
    return (
        f"{', '.join(result['recovered'])}: recovered from the copy on {result['host']} as a single-member "
        f"cluster\n{_skipped_text(result['skipped'])}{never}"
        "next: check `ovenbird db members`; hosts that join or rejoin become members"
    )


def _skipped_text(skipped: dict[str, list[str]]) -> str:
    lines: list[str] = []
    for database, changes in skipped.items():
        if not changes:
            lines.append(f"{database} has lost a change that cannot be listed, because its log no longer shows it")
            continue
        lines.append(f"{database} has lost these changes, which the member had skipped:")
        lines += [f"  {change}" for change in changes[:MAX_PRINTED]]
        if len(changes) > MAX_PRINTED:
            lines.append(f"  and {len(changes) - MAX_PRINTED} more")
    return "".join(f"{line}\n" for line in lines)
