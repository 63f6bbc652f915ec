"""Writes a snapshot of an ovsdb-server's database to a file, in standalone format.

The caller must give the file its final name only after it is complete.
"""

from __future__ import annotations

from pathlib import Path

from ovenbird.process.command import run


async def write_snapshot(remote: str, database: str, file: Path, *, timeout_s: float) -> None:
    """Write the snapshot, readable only by root. Raises `CommandFailed` or `Timeout`."""
    script = f'umask 077; exec ovsdb-client --no-leader-only --timeout={timeout_s:.0f} backup "$0" "$1" > "$2"'
    await run("sh", "-c", script, remote, database, str(file), timeout_s=timeout_s)
