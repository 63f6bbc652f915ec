"""Finds the changes that an archived database file has and its cluster lacks.

This parses the whole file, which would block the agent for seconds, so it runs as a process: it reads a `Question` from
its standard input and prints the `LostChanges`.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, NamedTuple

from ovenbird.central.active_backup.replica_file import condition, frames
from ovenbird.central.databases.frames import Frame, FrameReader, is_clustered
from ovenbird.central.raft.log import RaftLog
from ovenbird.controller.store import event_log, history
from ovenbird.controller.store.state import DeclaredState
from ovenbird.model.cluster import Database
from ovenbird.model.lenient_json import from_json, to_json
from ovenbird.model.manifests.documents import render_documents
from ovenbird.model.objects.kinds import Key
from ovenbird.model.records.losses import LostChanges
from ovenbird.plan.databases.terms import HANDOVER_KEY, NbPosition
from ovenbird.plan.election.leadership import BEAT, CONTROL_NAME, CONTROL_TABLE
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


class _Entry(NamedTuple):
    """A transaction in a file of either mode."""

    number: int
    is_whole: bool
    """Whether it replaces the whole content."""
    tables: Mapping[str, Any]
    """The rows by table and UUID. None deletes a row."""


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
    shared_revision: int | None = None
    """With active-backup databases: the last revision before the archive and the cluster parted."""
    shared_nb: NbPosition | None = None
    """And the last position of NB."""
    query: tuple[str, ...] = ()
    """The command that runs a read-only transaction on the cluster's database."""


def lost_changes(question: Question) -> LostChanges:
    """Return what the archive has and the cluster lacks. Raises `OSError`."""
    archive = Path(question.archive)
    if not is_clustered(archive):
        with archive.open("rb") as stream:
            reader = FrameReader(stream.fileno())
            transactions = (frame for start, frame in frames(stream) if start)  # the first record is the schema
            entries = (_standalone_entry(number, reader, frame) for number, frame in enumerate(transactions, start=1))
            if question.database is Database.OVENBIRD:
                return _declared_changes(entries, question)
            return _unreplicated_rows(list(entries), question)
    log = RaftLog(archive)
    committed = list(log.read_committed())
    if log.snapshot is None:
        return LostChanges()
    if question.diverged_at:
        committed += log.uncommitted  # their leader may have acknowledged them without telling this member
    entries = (_Entry(entry.number, *log.changes(entry)) for entry in (log.snapshot, *committed))
    is_partial = log.snapshot.number >= question.diverged_at > 0
    if question.database is Database.OVENBIRD:
        found = _declared_changes(entries, question)
        return replace(found, is_partial=found.is_partial or (is_partial and not found.count))
    changes = _foreign_changes(entries, question.diverged_at)
    return LostChanges(rows=tuple(map(str, changes.values())), is_partial=is_partial)


def _standalone_entry(number: int, reader: FrameReader, frame: Frame) -> _Entry:
    record = reader.record(frame.offset, frame.size_bytes)
    return _Entry(number, is_whole=False, tables={name: rows for name, rows in record.items() if name[0] != "_"})


def _declared_changes(entries: Iterable[_Entry], question: Question) -> LostChanges:
    """Identify revisions and requests by the random UUIDs of their rows, which survive even a recovery."""
    tables: dict[str, _Rows] = defaultdict(dict)
    late = set[str]()
    for number, is_whole, changes in entries:
        if is_whole:
            tables.clear()
        for table in changes.keys() & _EMPTY_ROWS.keys():
            for uuid, row in changes[table].items():
                before = tables[table].pop(uuid, _EMPTY_ROWS[table])
                if row is not None:
                    tables[table][uuid] = {**before, **row}
                if not is_whole and number >= question.diverged_at > 0:
                    late.add(uuid)
    if (shared := question.shared_revision) is not None:
        late.update(uuid for uuid, row in tables[history.TABLE].items() if row["revision"] > shared)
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
    return LostChanges(
        revisions={str(revision): tuple(map(str, keys)) for revision, keys in revisions.items()},
        manifest=manifest,
        deleted=deleted,
        requests=requests,
        is_partial=not all(revisions.values()),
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


@dataclass(slots=True)
class _RowChange:
    """What has happened to a row of another system."""

    table: str
    description: str
    action: str = ""
    columns: set[str] = field(default_factory=set)

    def __str__(self) -> str:
        return f"{self.action} {self.description}"


def _foreign_changes(entries: Iterable[_Entry], first: int) -> dict[str, _RowChange]:
    """Return the changes to the rows of other systems from an entry on, by UUID.

    The controller writes its own rows again.
    """
    foreign: dict[str, _RowChange] = {}
    owned = set[str]()
    for number, is_whole, changes in entries:
        for table, uuid, row in _rows(changes):
            is_new = uuid not in foreign and uuid not in owned
            if is_new and row is not None and _is_own(row):
                owned.add(uuid)
            elif is_new:
                foreign[uuid] = _RowChange(table, " ".join(filter(None, (table, _name(row), uuid))))
            if is_whole or number < first or uuid in owned:
                continue
            change = foreign[uuid]
            if row is None:
                change.action = "deleted"
            elif is_new or row.keys() - _DERIVED_COLUMNS:
                change.columns |= row.keys() - _DERIVED_COLUMNS
                # Replication deletes all rows when it reconnects, and inserts them again.
                change.action = "created" if is_new else change.action if change.action == "created" else "updated"
    return {uuid: change for uuid, change in foreign.items() if change.action}


def _unreplicated_rows(entries: Sequence[_Entry], question: Question) -> LostChanges:
    """Return the changes to the rows of other systems that followed the shared position, and that the cluster lacks.

    That position is only as exact as the controller's beat, so each changed row is compared with the cluster's.
    """
    shared = question.shared_nb
    beats = {entry.number: int(beat) for entry in entries if (beat := _key_of(entry, CONTROL_TABLE, BEAT)).isdecimal()}
    if shared is None or max(beats.values(), default=shared.beat) < shared.beat:
        return LostChanges()
    marks = [number for number, beat in beats.items() if beat <= shared.beat]
    if shared.handover:
        marks += [entry.number for entry in entries if _key_of(entry, "NB_Global", HANDOVER_KEY) == shared.handover]
    changes = _foreign_changes(entries, max(marks, default=0) + 1)
    if not changes:
        return LostChanges()
    tables = sorted({change.table for change in changes.values()})
    selects = json.dumps([Database.NB.value, *({"op": "select", "table": table, "where": []} for table in tables)])
    with tempfile.TemporaryDirectory(prefix="ovenbird-archive-") as directory:
        copy = shutil.copyfile(question.archive, Path(directory, "nb.db"))
        intact_bytes, is_damaged = condition(copy)
        os.truncate(copy, intact_bytes)  # ovsdb-tool rejects a bad record
        archived = {} if is_damaged else _select("ovsdb-tool", "query", str(copy), selects)
    current = _select(*question.query, selects)

    def is_lost(uuid: str, change: _RowChange) -> bool:
        if change.action == "deleted" or uuid not in current:
            return (change.action == "deleted") == (uuid in current)
        if is_damaged:  # the row's last values are unknown
            return change.action == "updated"
        before = archived.get(uuid, current[uuid])
        return any(before.get(column) != current[uuid].get(column) for column in change.columns)

    rows = tuple(str(change) for uuid, change in changes.items() if is_lost(uuid, change))
    return LostChanges(rows=rows, is_partial=bool(rows) and (is_damaged or bool(beats and not marks)))


def _key_of(entry: _Entry, table: str, key: str) -> str:
    """Return the value that an entry gives to a key in the external_ids of a table's rows, or ""."""
    maps = (row["external_ids"][1] for row in entry.tables.get(table, {}).values() if row and "external_ids" in row)
    return next((str(value) for pairs in maps for name, value in pairs if name == key), "")


def _select(*argv: str) -> _Rows:
    """Return the rows that a command selects. Raises `CalledProcessError`."""
    results = json.loads(subprocess.run(argv, capture_output=True, check=True).stdout)
    return {row["_uuid"][1]: row for result in results for row in result["rows"]}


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
