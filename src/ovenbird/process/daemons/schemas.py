"""The installed database schemas, and snapshots of a running database."""

import json
from functools import lru_cache
from pathlib import Path
from typing import Any

from ovenbird.model.cluster import Database
from ovenbird.process.command import run
from ovenbird.process.progress import server_at

SCHEMAS = {
    Database.NB: Path("/usr/share/ovn/ovn-nb.ovsschema"),
    Database.SB: Path("/usr/share/ovn/ovn-sb.ovsschema"),
    Database.OVENBIRD: Path(__file__).parents[2] / "ovenbird.ovsschema",
}


def packaged_schema(database: Database) -> dict[str, Any]:
    """Return a database's RFC 7047 schema with all ephemeral columns made persistent, as clustered databases need.

    `ovsdb-client convert` does this automatically. A clustered server that receives an ephemeral column hangs forever.
    """
    file = SCHEMAS[database]
    return _read(file, file.stat().st_mtime_ns)


def packaged_version(database: Database) -> str:
    """Return the version of a database's installed schema."""
    return str(packaged_schema(database)["version"])


@lru_cache(maxsize=len(SCHEMAS))
def _read(file: Path, _changed_ns: int) -> dict[str, Any]:
    found: dict[str, Any] = json.loads(file.read_text())
    for table in found["tables"].values():
        for column in table["columns"].values():
            column.pop("ephemeral", None)
    return found


async def write_snapshot(remote: str, database: str, file: Path, *, timeout_s: float) -> None:
    """Write a database to a standalone file that only root can read. Raises `CommandFailed` or `Timeout`."""
    script = 'umask 077; exec ovsdb-client --no-leader-only backup "$0" "$1" > "$2"'
    await run("sh", "-c", script, remote, database, str(file), timeout_s=timeout_s, server=server_at(remote))
