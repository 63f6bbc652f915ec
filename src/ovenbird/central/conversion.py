"""Makes this host's databases those of the declared model, where they are of the other one: RAFT, or active-backup.

`ovenbird databases` leaves them to one host alone before it declares the other model (`operations.database_model`).
That host converts its files; one that gets databases again puts aside what it may still have. All of it may be
interrupted anywhere: a file is replaced when the new one is whole, and the old one is kept beside it.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from pathlib import Path

from ovenbird.central.active_backup import guard_spec
from ovenbird.central.member import Member
from ovenbird.central.server import COPY_S, server_spec, standalone_copy
from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.errors import Refused
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import OvsdbError, probe_server
from ovenbird.pacemaker import host as pacemaker
from ovenbird.pacemaker.cib import clear
from ovenbird.pki.key_files import write_public
from ovenbird.plan.operations.conversion import RAFT, with_model
from ovenbird.plan.pacemaker.promotion import Term
from ovenbird.process import daemon
from ovenbird.process.command import run
from ovenbird.process.keys import tls_of
from ovenbird.process.schemas import SCHEMAS
from ovenbird.process.supervisor import DaemonSupervisor

MODEL_CHANGED = "database.model_changed"
MODEL_LEFT = "database.model_left"
POLL_S = 0.1
PROBE_S = 2.0
_CLUSTERED = b"OVSDB CLUSTER"
"""Begins the file of a RAFT member (ovsdb(5))."""

_log = logging.getLogger(__name__)


def needs_conversion(cluster: Cluster, layout: Layout) -> bool:
    """Whether this host has something of the other model."""
    return bool(_unconverted(cluster, layout)) or (not cluster.is_active_backup and layout.term_file.exists())


async def _release_pacemaker() -> None:
    """Have Pacemaker end what it runs here."""
    await (clear() if pacemaker.is_externally_managed() else pacemaker.leave())


async def convert(
    cluster: Cluster, host: Host, layout: Layout, let_go: Callable[[], Awaitable[object]] = _release_pacemaker
) -> None:
    """Return once this host has nothing of the other model any more. Raises Refused when others must agree."""
    odd, is_alone = _unconverted(cluster, layout), cluster.centrals == (host,)
    if not is_alone:
        await _check_served_elsewhere(cluster, host, odd)
    if not cluster.is_active_backup:
        await let_go()
        while layout.databases_active.exists():
            await asyncio.sleep(POLL_S)
        await daemon.stop(guard_spec(layout))
    if not is_alone:
        await _archive(cluster, host, odd, layout)
    elif cluster.is_active_backup:
        await _to_active_backup(cluster, host, odd, layout)
    else:
        await _to_raft(cluster, host, odd, layout)
    if not cluster.is_active_backup:
        layout.term_file.unlink(missing_ok=True)


def _unconverted(cluster: Cluster, layout: Layout) -> list[Database]:
    """Return the databases whose files here are of the other model."""
    files = {database: layout.database_file(database) for database in Database}
    return [one for one, file in files.items() if file.exists() and _is_clustered(file) == cluster.is_active_backup]


def _is_clustered(file: Path) -> bool:
    with file.open("rb") as opened:
        return opened.read(len(_CLUSTERED)) == _CLUSTERED


async def _to_active_backup(cluster: Cluster, host: Host, odd: Collection[Database], layout: Layout) -> None:
    if not layout.term_file.exists():  # before the files: without it none of them could ever become the active one
        write_public(layout.term_file, f"{Term(number=1, active=host.name, successors=frozenset({host.name}))}\n")
    raft = with_model(cluster, RAFT)

    async def leave_raft(database: Database) -> None:
        member, file = Member(raft, host, database, layout), layout.database_file(database)
        keeping = asyncio.create_task(DaemonSupervisor(member.spec).run())
        try:
            await _wait_until_sole_member(member)
        finally:
            keeping.cancel()
        copy = await standalone_copy(member.spec, database, file)
        # RAFT stores columns that are not to be stored. Copies whose schema differs in that follow nobody.
        await run("ovsdb-tool", "convert", str(copy), str(SCHEMAS[database]), timeout_s=COPY_S)
        _archive_path(file, "raft").hardlink_to(file)
        copy.replace(file)
        _log.warning(MODEL_CHANGED, extra={"database": database.value, "to": cluster.databases})

    await asyncio.gather(*map(leave_raft, odd))


async def _wait_until_sole_member(member: Member) -> None:
    """Return once a member says that it is its whole cluster. Raises Refused when there are others."""
    while True:
        with suppress(OvsdbError, OSError):
            status = await member.status()
            if len(status.members) > 1:
                others = ", ".join(one.address for one in status.members if not one.is_self)
                message = f"{member.database.short} has members elsewhere: {others}"
                raise Refused(message, code="has_members", subject=member.database.short)
            if status.is_serving:
                return
        await asyncio.sleep(POLL_S)


async def _to_raft(cluster: Cluster, host: Host, odd: Collection[Database], layout: Layout) -> None:
    async def enter_raft(database: Database) -> None:
        member, file = Member(cluster, host, database, layout), layout.database_file(database)
        await daemon.stop(member.spec)
        _archive_path(file, "active-backup").hardlink_to(file)
        await member.create(file)
        _log.warning(MODEL_CHANGED, extra={"database": database.value, "to": cluster.databases})

    await asyncio.gather(*map(enter_raft, odd))


async def _check_served_elsewhere(cluster: Cluster, host: Host, odd: Collection[Database]) -> None:
    """Raise Refused unless other central hosts have databases of the declared model: this host's are old then."""
    for database in odd:
        others = [cluster.remote(one.address, database) for one in cluster.centrals if one != host]
        if not any([await _serves(cluster, remote, database) for remote in (*others, *cluster.remotes(database))]):
            raise Refused(
                f"{database.short} of this host is not {cluster.databases}, and no other host has such a one",
                code="other_model",
                subject=database.short,
                hint="`ovenbird databases` changes the model",
            )


async def _serves(cluster: Cluster, remote: str, database: Database) -> bool:
    """Whether a database of the declared model answers there."""
    try:
        rows = await probe_server(remote, tls=tls_of(cluster), timeout_s=PROBE_S)
    except (OvsdbError, OSError):
        return False
    row = next((row for row in rows if row.name == database.value and row.has_schema), None)
    return row is not None and row.connected and (row.model != "clustered") == cluster.is_active_backup


async def _archive(cluster: Cluster, host: Host, odd: Collection[Database], layout: Layout) -> None:
    for database in odd:
        await daemon.stop(server_spec(cluster, host, database, layout))
        file = layout.database_file(database)
        file.rename(_archive_path(file, "removed"))
        _log.warning(MODEL_LEFT, extra={"database": database.value, "now": cluster.databases})


def _archive_path(file: Path, why: str) -> Path:
    """Return the name by which an old file is kept."""
    return file.with_name(f"{file.name}.{why}-{time.strftime('%Y%m%d-%H%M%S')}")
