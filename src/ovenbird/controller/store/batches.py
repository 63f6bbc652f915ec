"""Batches: the initial storage format of a large change, with many objects per row.

Writing one row per object takes most of the server time of a large change. The change is therefore committed as a few
rows of the Batch table, and unpacked into Object rows later (`controller.store.unpacking`). The desired state is
always the Object rows with the batches overlaid, so unpacking does not change it. Object rows are written only when no
batch is left, or by unpacking one. A batch is immutable. This module neither writes nor waits.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from enum import Enum
from itertools import batched
from typing import Any, NamedTuple

from ovenbird.controller.store.records import UnreadableRow, object_row, read_object
from ovenbird.model.objects.kinds import Declared, Key
from ovenbird.plan.objects.change import Change
from ovenbird.plan.objects.rows import row_uuid

MIN_OBJECTS = 500
"""A smaller change is written directly as Object rows, which takes the leader 0.03 s."""
PART_OBJECTS = 1000
"""Objects per Batch row. Unpacking them blocks the server for about 0.05 s."""

Stored = Declared | UnreadableRow | None
"""The content of a row: an object, an object that this version cannot read, or nothing."""
BatchId = tuple[int, int]
"""Revision of the change, and part number."""


class Operation(Enum):
    """The operation that a batch applies to an object's row."""

    INSERT = "insert"
    UPDATE = "update"
    DELETE = "delete"


class Entry(NamedTuple):
    """One object in a batch."""

    operation: Operation
    key: Key
    spec: str
    """JSON as stored in the row, or "" if the object is deleted."""
    assigned: str
    stored: Stored

    def matches(self, row: Mapping[str, Any], revision: int) -> bool:
        """Whether an Object row equals the row that this entry unpacks to."""
        return bool((row["spec"], row["assigned"], row["revision"]) == (self.spec, self.assigned, revision))

    def row(self, revision: int) -> dict[str, Any]:
        """Return the Object row that this entry unpacks to."""
        return {
            "kind": self.key.kind,
            "name": self.key.name,
            "spec": self.spec,
            "assigned": self.assigned,
            "revision": revision,
        }


class Batch(NamedTuple):
    """One row of the Batch table."""

    id: BatchId
    entries: Sequence[Entry]
    text: str
    """The entries in their stored form."""

    @property
    def revision(self) -> int:
        """Revision of the desired state that created the batch."""
        return self.id[0]

    @property
    def uuid(self) -> str:
        """UUID of its row."""
        return row_uuid("Batch", f"{self.id[0]} {self.id[1]}")

    def columns(self) -> dict[str, Any]:
        """Return the columns of its row."""
        return {"revision": self.id[0], "part": self.id[1], "objects": self.text}


def pack(changes: Sequence[Change], revision: int, *, part_objects: int = PART_OBJECTS) -> list[Batch]:
    """Return the batches of one change."""
    parts = batched(changes, part_objects, strict=False)
    return [_make_batch((revision, number), [_entry(change) for change in part]) for number, part in enumerate(parts)]


def _entry(change: Change) -> Entry:
    if change.new is None:
        return Entry(Operation.DELETE, change.key, "", "", None)
    row = object_row(change.new)
    operation = Operation.INSERT if change.old is None else Operation.UPDATE
    return Entry(operation, change.key, row["spec"], row["assigned"], change.new)


def _make_batch(identity: BatchId, entries: Sequence[Entry]) -> Batch:
    # Names and JSON contain no tabs or newlines. Nesting JSON in JSON would need another level of quoting.
    lines = [f"{op.value}\t{key.kind}\t{key.name}\t{spec}\t{assigned}" for op, key, spec, assigned, _ in entries]
    return Batch(identity, entries, "\n".join(lines))


def read_batch(row: Mapping[str, Any]) -> Batch:
    """Parse a Batch row. Raises UnreadableRow with the number of the line that this version cannot read."""
    revision, text = row["revision"], row["objects"]
    entries = [_read_entry(number, line, revision) for number, line in enumerate(text.split("\n"), start=1)]
    return Batch(batch_id(row), entries, text)


def batch_id(row: Mapping[str, Any]) -> BatchId:
    """Return the ID of the batch in a row."""
    return row["revision"], row["part"]


def _read_entry(number: int, line: str, revision: int) -> Entry:
    try:
        word, kind, name, spec, assigned = line.split("\t")
        operation = Operation(word)
    except ValueError as error:
        raise UnreadableRow(f"line {number}: {error}") from None
    found = Entry(operation, Key(kind, name), spec, assigned, None)
    return found if operation is Operation.DELETE else found._replace(stored=read_stored(found.row(revision)))


def read_stored(row: Mapping[str, Any]) -> Stored:
    """Parse an Object row, returning the error instead of raising it."""
    try:
        return read_object(row)
    except UnreadableRow as error:
        return error


class Batches:
    """The batches that are not unpacked yet, and the content of the Object rows that they overlay."""

    def __init__(self) -> None:
        self._batches: dict[BatchId, Batch] = {}
        self._entries: dict[Key, tuple[Entry, int]] = {}
        """Each entry with its revision."""
        self._rows: dict[Key, Stored] = {}
        self._expected: dict[BatchId, Batch] = {}

    def copy(self) -> Batches:
        """Return an independent copy."""
        other = Batches()
        other._batches, other._entries, other._rows = self._batches.copy(), self._entries.copy(), self._rows.copy()
        return other

    def __len__(self) -> int:
        return len(self._batches)

    @property
    def ids(self) -> AbstractSet[BatchId]:
        """IDs of the batches."""
        return self._batches.keys()

    def __contains__(self, key: Key) -> bool:
        return key in self._entries

    def __iter__(self) -> Iterator[Batch]:
        """Yield the batches, oldest first."""
        return (self._batches[each] for each in sorted(self._batches))

    def expect(self, batches: Iterable[Batch]) -> None:
        """Register the batches being written, so that they need no parsing when the server sends them back."""
        self._expected = {batch.id: batch for batch in batches}

    def read(self, row: Mapping[str, Any]) -> Batch:
        """Return the batch in a row. Raises UnreadableRow."""
        expected = self._expected.pop(batch_id(row), None)
        return expected if expected is not None and expected.text == row["objects"] else read_batch(row)

    def note_row(self, key: Key, row: Mapping[str, Any] | None) -> None:
        """Record the Object row of an overlaid object. None means that the row was deleted."""
        entry, revision = self._entries[key]
        if row is None:
            self._rows[key] = None
        else:  # almost always the result of unpacking the batch
            self._rows[key] = entry.stored if entry.matches(row, revision) else read_stored(row)

    def overlay(self, batch: Batch, rows: Iterable[Stored]) -> None:
        """Overlay a batch on its objects, whose rows currently contain `rows`."""
        self._batches[batch.id] = batch
        for entry, stored in zip(batch.entries, rows, strict=True):
            self._entries[entry.key] = entry, batch.revision
            self._rows[entry.key] = stored

    def remove(self, identity: BatchId) -> list[tuple[Key, Stored, Stored]]:
        """Remove a batch, and return each of its objects with its value in the batch and its value in its row."""
        batch = self._batches.pop(identity, None)
        found = []
        for entry in batch.entries if batch else ():
            del self._entries[entry.key]
            found.append((entry.key, entry.stored, self._rows.pop(entry.key)))
        return found
