"""Converts this host's databases to the declared service model, Raft or active-backup.

`ovenbird db convert` reduces the databases to a single host before it declares the new model
(`plan.operations.conversion`). That host converts its files. A host that gets databases again archives any old files.
The conversion can be interrupted at any point: a file is replaced only when the new one is complete, and the old one is
kept next to it.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress

from ovenbird.central.databases.archives import archive_name
from ovenbird.central.databases.frames import is_clustered
from ovenbird.central.databases.server import COPY_S, ensure_compacted, server_spec, standalone_copy
from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.errors import Refused
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import OvsdbError, probe_server
from ovenbird.plan.operations.conversion import RAFT, with_model
from ovenbird.plan.pacemaker.record import Term
from ovenbird.process.atomic_file import move_into_place, rename, write_atomically
from ovenbird.process.command import run
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.schemas import SCHEMAS
from ovenbird.process.daemons.supervisor import DaemonSupervisor
from ovenbird.process.system.keys import tls_of
lazy from ovenbird.central.active_backup.tier import forget_terms, guard_spec
lazy from ovenbird.central.raft.member import Member
lazy from ovenbird.pacemaker import host as pacemaker
lazy from ovenbird.pacemaker.cib import clear

MODEL_CHANGED = "database.model_changed"
MODEL_LEFT = "database.model_left"
POLL_S = 0.1
PROBE_S = 2.0

_log = logging.getLogger(__name__)


def needs_conversion(cluster: Cluster, layout: Layout) -> bool:
    """Whether this host still has files of the other service model."""
    return bool(_unconverted(cluster, layout)) or (not cluster.is_active_backup and layout.term_file.exists())


async def _release_pacemaker() -> None:
    """Have Pacemaker stop our resources on this host."""
    await (clear() if pacemaker.is_externally_managed() else pacemaker.leave())


async def convert(
    cluster: Cluster, host: Host, layout: Layout, let_go: Callable[[], Awaitable[object]] = _release_pacemaker
) -> None:
    """Convert or archive this host's files of the other model. Raises Refused if that could lose data."""
    unconverted, is_alone = _unconverted(cluster, layout), cluster.centrals == (host,)
    if not is_alone:
        await _check_served_elsewhere(cluster, host, unconverted)
    if not cluster.is_active_backup:
        await let_go()
        while layout.databases_active.exists():
            await asyncio.sleep(POLL_S)
        await daemon.stop(guard_spec(layout))
    if not is_alone:
        await _archive(cluster, host, unconverted, layout)
    elif cluster.is_active_backup:
        await _to_active_backup(cluster, host, unconverted, layout)
    else:
        await _to_raft(cluster, host, unconverted, layout)
    if not cluster.is_active_backup:
        forget_terms(layout)


def _unconverted(cluster: Cluster, layout: Layout) -> list[Database]:
    """Return the databases whose files on this host use the other model."""
    files = {database: layout.database_file(database) for database in Database}
    return [one for one, file in files.items() if file.exists() and is_clustered(file) == cluster.is_active_backup]


async def _to_active_backup(cluster: Cluster, host: Host, unconverted: Collection[Database], layout: Layout) -> None:
    if not layout.term_file.exists():  # write it first: without it, the databases could never be promoted
        write_atomically(layout.term_file, f"{Term().next(host.name)}\n")
    raft = with_model(cluster, RAFT)

    async def leave_raft(database: Database) -> None:
        member, file = Member(raft, host, database, layout), layout.database_file(database)
        keeping = asyncio.create_task(DaemonSupervisor(member.spec).run())
        try:
            await _wait_until_sole_member(member)
        finally:
            keeping.cancel()
        await ensure_compacted(member.spec, database)
        await daemon.stop(member.spec)
        copy = await standalone_copy(file)
        # Raft persists ephemeral columns. A replica whose schema differs in this respect does not replicate.
        await run("ovsdb-tool", "convert", str(copy), str(SCHEMAS[database]), timeout_s=COPY_S)
        archive_name(file, "raft").hardlink_to(file)
        await asyncio.to_thread(move_into_place, copy, file)
        _log.warning(MODEL_CHANGED, extra={"database": database.value, "to": cluster.databases})

    await asyncio.gather(*map(leave_raft, unconverted))


async def _wait_until_sole_member(member: Member) -> None:
    """Wait until a member is serving as the only member of its cluster. Raises Refused if there are others."""
    while True:
        with suppress(OvsdbError, OSError):
            status = await member.status()
            if len(status.members) > 1:
                others = ", ".join(one.address for one in status.members if not one.is_self)
                message = f"{member.database.short} still has other members: {others}"
                raise Refused(message, code="has_members", subject=member.database.short)
            if status.is_serving:
                return
        await asyncio.sleep(POLL_S)


async def _to_raft(cluster: Cluster, host: Host, unconverted: Collection[Database], layout: Layout) -> None:
    async def enter_raft(database: Database) -> None:
        member, file = Member(cluster, host, database, layout), layout.database_file(database)
        await daemon.stop(member.spec)
        archive_name(file, "active-backup").hardlink_to(file)
        await member.create(file)
        _log.warning(MODEL_CHANGED, extra={"database": database.value, "to": cluster.databases})

    await asyncio.gather(*map(enter_raft, unconverted))


async def _check_served_elsewhere(cluster: Cluster, host: Host, unconverted: Collection[Database]) -> None:
    """Raise Refused unless other central hosts serve the declared model, which makes this host's files obsolete."""
    for database in unconverted:
        others = [cluster.remote(one.address, database) for one in cluster.centrals if one != host]
        if not any([await _serves(cluster, remote, database) for remote in (*others, *cluster.remotes(database))]):
            raise Refused(
                f"{database.short} on this host is not {cluster.databases}, and no other host serves it as "
                f"{cluster.databases}",
                code="other_model",
                subject=database.short,
                hint="use `ovenbird db convert` to convert the databases",
            )


async def _serves(cluster: Cluster, remote: str, database: Database) -> bool:
    """Whether the remote serves the database with the declared model."""
    try:
        rows = await probe_server(remote, tls=tls_of(cluster), timeout_s=PROBE_S)
    except OvsdbError, OSError:
        return False
    row = next((row for row in rows if row.name == database.value and row.has_schema), None)
    return row is not None and row.connected and (row.model != "clustered") == cluster.is_active_backup


async def _archive(cluster: Cluster, host: Host, unconverted: Collection[Database], layout: Layout) -> None:
    for database in unconverted:
        await daemon.stop(server_spec(cluster, host, database, layout))
        file = layout.database_file(database)
        rename(file, archive_name(file, "removed"))
        _log.warning(MODEL_LEFT, extra={"database": database.value, "now": cluster.databases})
