"""Finds the changes that an archived database file has and its cluster lacks.

This parses the whole file, which would block the agent for seconds, so it runs as a process: it reads a `Question` from
its standard input and prints the `LostChanges`.
"""

from __future__ import annotations

import json
import sys
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ovenbird.central.raft.log import Entry, RaftLog
from ovenbird.controller.store import event_log, history
from ovenbird.controller.store.state import DeclaredState
from ovenbird.model.cluster import Database
from ovenbird.model.lenient_json import from_json, to_json
from ovenbird.model.manifests.documents import render_documents
from ovenbird.model.objects.kinds import Key
from ovenbird.model.records.losses import LostChanges
from ovenbird.plan.election.leadership import CONTROL_NAME
from ovenbird.plan.objects.rows import OWNER

_EMPTY_ROWS: Mapping[str, Mapping[str, Any]] = {
    "Object": {"kind": "", "name": "", "spec": "", "assigned": "", "revision": 0},
    "Batch": {"revision": 0, "part": 0, "objects": ""},
    history.TABLE: {"revision": 0, "port": "", "content": ""},
    event_log.TABLE: {"at_ms": 0, "kind": "", "text": "", "by": "", "revision": 0},
}
"""The file omits default values. These columns are scalars, so a later value replaces the earlier one."""
_DERIVED_COLUMNS = frozenset({"up", "status"})
"""Columns in which ovn-northd and the server report state."""
_Rows = dict[str, dict[str, Any]]
"""By UUID."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Question:
    """An archive, and what its cluster has now."""

    database: Database
    archive: str
    diverged_at: int = 0
    """The first index at which the archive is known to differ, or 0."""
    kept: tuple[str, ...] = ()
    """UUIDs of the cluster's revisions and requests, in its history and its event log."""
    oldest_revision: int = 0
    oldest_request_ms: int = 0
    """What is older than these may have expired instead of being lost."""


def lost_changes(question: Question) -> LostChanges:
    """Return what the archive has and the cluster lacks. Raises `OSError`."""
    log = RaftLog(Path(question.archive))
    entries = list(log.read_committed())
    if log.snapshot is None:
        return LostChanges()
    if question.diverged_at:
        entries += log.uncommitted  # their leader may have acknowledged them without telling this member
    find = _declared_changes if question.database is Database.OVENBIRD else _foreign_rows
    return find(log, [log.snapshot, *entries], question)


def _declared_changes(log: RaftLog, entries: list[Entry], question: Question) -> LostChanges:
    """Identify revisions and requests by the random UUIDs of their rows, which survive even a recovery."""
    tables: dict[str, _Rows] = defaultdict(dict)
    late = set[str]()
    for entry in entries:
        is_whole, changes = log.changes(entry)
        if is_whole:
            tables.clear()
        for table in changes.keys() & _EMPTY_ROWS.keys():
            for uuid, row in changes[table].items():
                before = tables[table].pop(uuid, _EMPTY_ROWS[table])
                if row is not None:
                    tables[table][uuid] = {**before, **row}
                if not is_whole and entry.number >= question.diverged_at > 0:
                    late.add(uuid)
    kept = set(question.kept)

    def missing(table: str, column: str, oldest: int) -> list[dict[str, Any]]:
        rows = (
            row for uuid, row in tables[table].items() if uuid not in kept and (uuid in late or row[column] >= oldest)
        )
        return sorted(rows, key=lambda row: row[column])

    revisions = {
        row["revision"]: history.changed_keys(history.Previous(row["revision"], row["content"]))
        for row in missing(history.TABLE, "revision", question.oldest_revision)
        if not row["port"]
    }
    requests = tuple(
        f"{row['text']} (by {row['by']})"
        for row in missing(event_log.TABLE, "at_ms", question.oldest_request_ms)
        if row["kind"] == event_log.CHANGE and row["revision"] not in revisions
    )
    manifest, deleted = _outcome(tables, revisions)
    is_hidden = entries[0].number >= question.diverged_at > 0 and not (revisions or requests)
    return LostChanges(
        revisions={str(revision): tuple(map(str, keys)) for revision, keys in revisions.items()},
        manifest=manifest,
        deleted=deleted,
        requests=requests,
        is_partial=is_hidden or not all(revisions.values()),
    )


def _outcome(tables: Mapping[str, _Rows], revisions: Mapping[int, list[Key]]) -> tuple[str, tuple[str, ...]]:
    """Return a manifest of the objects that the revisions have left, and the names of those that they deleted."""
    keys = {key for changed in revisions.values() for key in changed}
    rows = [row for row in tables["Object"].values() if row["revision"] in revisions]
    state = DeclaredState()
    state.feed([*(("Object", None, row) for row in rows), *(("Batch", None, row) for row in tables["Batch"].values())])
    # The history omits the objects of a very large revision.
    keys |= {Key(row["kind"], row["name"]) for row in rows}
    keys |= {entry.key for batch in state.batches if batch.revision in revisions for entry in batch.entries}
    stored = {Key(row["kind"], row["name"]) for row in tables["Object"].values() if row["revision"] not in revisions}
    objects = {key: state.inventory.get(key) for key in sorted(keys - state.unreadable.keys())}
    deleted = (key for key, one in objects.items() if one is None and (key not in stored or key in state.batches))
    return render_documents(filter(None, objects.values())), tuple(map(str, deleted))


def _foreign_rows(log: RaftLog, entries: list[Entry], question: Question) -> LostChanges:
    """Return the changes to the rows of other systems. The controller writes its own rows again."""
    names: dict[str, str] = {}
    """UUID -> the description of a foreign row."""
    owned = set[str]()
    actions: dict[str, str] = {}
    for entry in entries:
        is_whole, changes = log.changes(entry)
        for table, uuid, row in _rows(changes):
            is_new = uuid not in names and uuid not in owned
            if is_new and row is not None and _is_own(row):
                owned.add(uuid)
            elif is_new:
                names[uuid] = " ".join(filter(None, (table, _name(row), uuid)))
            if is_whole or entry.number < question.diverged_at or uuid in owned:
                continue
            if row is None:
                actions[uuid] = "deleted"
            elif is_new or row.keys() - _DERIVED_COLUMNS:
                actions.setdefault(uuid, "created" if is_new else "updated")
    rows = tuple(f"{action} {names[uuid]}" for uuid, action in actions.items())
    return LostChanges(rows=rows, is_partial=entries[0].number >= question.diverged_at)


def _rows(changes: Mapping[str, Any]) -> Iterator[tuple[str, str, dict[str, Any] | None]]:
    """NB_Global is left out: ovn-northd and the controller keep writing it."""
    return ((table, uuid, row) for table, rows in changes.items() if table != "NB_Global" for uuid, row in rows.items())


def _is_own(row: Mapping[str, Any]) -> bool:
    return row.get("name") == CONTROL_NAME or OWNER in json.dumps(row.get("external_ids"))


def _name(row: Mapping[str, Any] | None) -> str:
    name = (row or {}).get("name")
    return name if isinstance(name, str) else ""


if __name__ == "__main__":
    _question = from_json(Question, json.load(sys.stdin))
    assert _question is not None
    json.dump(to_json(lost_changes(_question)), sys.stdout)
