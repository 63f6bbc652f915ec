"""The ovsdb-server of one database. Each database has its own process, so that one cannot stall another."""

import logging
from contextlib import suppress
from pathlib import Path

from ovenbird.central.databases.listening import REMOTES, listeners, listening_file
from ovenbird.model.cluster import Access, Cluster, Database, Host
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import OvsdbError, UnixctlError
from ovenbird.process.command import run
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons import resources as allocator
from ovenbird.process.daemons.daemon import DaemonSpec
from ovenbird.process.system.keys import tls_options

DATABASE_CREATED = "database.created"
DATABASE_READY = "database.ready"
DATABASE_FILE_MISSING = "database.file_missing"
DATABASE_FILE_DAMAGED = "database.file_damaged"
PERMISSION_USED = "bootstrap_permission.used"
COPY_S = 300.0

_log = logging.getLogger(__name__)


def server_spec(cluster: Cluster, host: Host, database: Database, layout: Layout) -> DaemonSpec:
    """Return the daemon.

    A client that is inactive for 10 s is dropped and loses its locks (but see `listening`). With RBAC, the server reads
    its listeners from a database from the start, because the command line cannot assign roles.
    """
    stem = layout.database_run(database)
    by_role = cluster.access is Access.BY_ROLE
    return DaemonSpec(
        name=stem.name if database is not Database.OVENBIRD else "ovenbird_db",
        argv=(
            "ovsdb-server",
            f"--remote={REMOTES if by_role else listeners(cluster, host, database)[0].target}",
            f"--remote=punix:{stem}.sock",
            *tls_options(cluster),
            str(layout.database_file(database)),
            *((str(listening_file(stem)),) if by_role else ()),
        ),
        pidfile=Path(f"{stem}.pid"),
        control=f"{stem}.ctl",
        log=layout.database_log(database),
        env=allocator.environment(),
    )


async def compact(server: DaemonSpec, database: Database) -> None:
    """Have a server compact its log. Raises `OvsdbError` or `OSError`."""
    await daemon.appctl_patiently(server, "ovsdb-server/compact", database.value, idle_s=COPY_S)


async def rewrite_missing_file(server: DaemonSpec, database: Database, file: Path) -> None:
    """Have a server compact its log, which writes a complete new file."""
    _log.warning(DATABASE_FILE_MISSING, extra={"database": database.value, "file": str(file)})
    with suppress(OvsdbError, OSError):
        await compact(server, database)


async def ensure_compacted(server: DaemonSpec, database: Database) -> None:
    """Like `compact`, but accept a log that has no entries after its snapshot."""
    try:
        await compact(server, database)
    except UnixctlError as error:
        if "duplicate snapshot" not in str(error):
            raise


async def standalone_copy(file: Path) -> Path:
    """Return a standalone copy of a Raft database. Compact it first: OVS 3.1.0 misreads a logged schema change."""
    copy = file.with_suffix(".copy")
    copy.unlink(missing_ok=True)  # left by an interrupted attempt
    await run("ovsdb-tool", "cluster-to-standalone", str(copy), str(file), timeout_s=COPY_S)
    return copy
