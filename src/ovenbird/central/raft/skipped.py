"""Names the changes that an inconsistent member has skipped, and that a recovery from its copy therefore loses.

A server skips a whole entry that deletes a row that it does not have. Its log keeps it until it is compacted.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ovenbird.central.raft.log import RaftLog

_Row = Mapping[str, Any]


def skipped_changes(file: Path) -> list[str]:
    """Describe each row of the skipped entries; [] if the log no longer shows any. Blocks, and raises `OSError`."""
    log = RaftLog(file)
    committed = list(log.read_committed())
    if log.snapshot is None:
        return []
    existing: dict[str, str] = {}
    """UUID -> the description of a row that the server has."""
    skipped: list[str] = []
    for entry in (log.snapshot, *committed, *log.uncommitted):
        is_whole, changes = log.changes(entry)
        if is_whole and changes:  # newer releases log a conversion without the rows
            existing.clear()
        rows = [(table, uuid, row) for table, by_uuid in changes.items() for uuid, row in by_uuid.items()]
        if any(row is None and uuid not in existing for _, uuid, row in rows):
            for table, uuid, row in rows:
                description = existing.get(uuid) or _describe(table, uuid, row or {})
                skipped.append(f"{_action(row, exists=uuid in existing)} {description}")
            continue
        for table, uuid, row in rows:
            if row is None:
                del existing[uuid]
            elif uuid not in existing:
                existing[uuid] = _describe(table, uuid, row)
    return skipped


def _action(row: _Row | None, *, exists: bool) -> str:
    if row is None:
        return "deleted"
    return "updated" if exists else "created"


def _describe(table: str, uuid: str, row: _Row) -> str:
    name = row.get("name")
    if table == "Object":
        return f"{row.get('kind')}/{name}"
    return f"{table} {name} {uuid}" if isinstance(name, str) and name else f"{table} {uuid}"
