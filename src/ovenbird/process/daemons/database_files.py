"""Creates database files with ovsdb-tool(1)."""

import asyncio
from pathlib import Path

from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.process.atomic_file import make_directory, move_into_place
from ovenbird.process.command import run


async def make_file(file: Path, *words: str) -> None:
    """Run ovsdb-tool on a temporary file and rename it, so that a crash never leaves a partial database file.

    `{file}` in `words` is replaced with the temporary name.
    """
    make_directory(file.parent)
    temporary = file.with_suffix(".new")
    temporary.unlink(missing_ok=True)
    try:
        await run("ovsdb-tool", *(word.format(file=temporary) for word in words))
    except OvenbirdError:
        temporary.unlink(missing_ok=True)  # it may have filled the disk
        raise
    await asyncio.to_thread(move_into_place, temporary, file)
    temporary.with_name(f".{temporary.name}.~lock~").unlink(missing_ok=True)


async def make_cluster_file(file: Path, cluster: Cluster, host: Host, database: Database, content: Path) -> None:
    """Create a single-member cluster from a schema or a standalone database."""
    timer = f"--election-timer={cluster.election_timer_ms}"
    await make_file(file, timer, "create-cluster", "{file}", str(content), cluster.raft_remote(host, database))
