"""The server of one database: a process of its own, so that a stall of one database does not stall another."""

from __future__ import annotations

from pathlib import Path

from ovenbird.central.listening import REMOTES, listeners, listening_file
from ovenbird.model.cluster import Access, Cluster, Database, Host
from ovenbird.model.layout import Layout
from ovenbird.process import allocator, daemon
from ovenbird.process.command import run
from ovenbird.process.daemon import DaemonSpec
from ovenbird.process.keys import tls_options

COPY_S = 300.0


def server_spec(cluster: Cluster, host: Host, database: Database, layout: Layout) -> DaemonSpec:
    """Return the daemon.

    A client that is silent for 10 s is dropped, and with it its locks (but see `listening`). Where hosts have roles the
    server starts with them: on its command line it could only listen to all alike.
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


async def make_file(file: Path, *words: str) -> None:
    """Run ovsdb-tool on a temporary name, then rename: after a crash half-way there is no half file to serve.

    `{file}` in the words stands for that name.
    """
    file.parent.mkdir(parents=True, exist_ok=True)
    half = file.with_suffix(".new")
    half.unlink(missing_ok=True)
    await run("ovsdb-tool", *(word.format(file=half) for word in words))
    half.rename(file)
    half.with_name(f".{half.name}.~lock~").unlink(missing_ok=True)


async def standalone_copy(server: DaemonSpec, database: Database, file: Path) -> Path:
    """End the server of a RAFT database, and return what it had as a database that a server can serve alone."""
    # Without it, OVS 3.1.0 reads a log wrongly in which the schema has changed.
    await daemon.appctl(server, "ovsdb-server/compact", database.value, timeout_s=COPY_S)
    await daemon.stop(server)
    copy = file.with_suffix(".copy")
    copy.unlink(missing_ok=True)  # of an attempt that was cut short
    await run("ovsdb-tool", "cluster-to-standalone", str(copy), str(file), timeout_s=COPY_S)
    return copy
