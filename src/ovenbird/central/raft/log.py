"""Reads the log in a clustered database file (ovsdb(5), "Clustered Format"), also while its server is writing it.

A server replaces entries only in memory, and appends the new ones to its file. Until the next
compaction, the file therefore shows that committed entries were replaced, and still has them.
"""

import asyncio
import json
import mmap
import os
import re
import stat
import weakref
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from ovenbird.central.databases.frames import EDGE_BYTES, FrameReader, parse_record
from ovenbird.plan.databases.lineage import EID_DIGITS, Lineage, Span
from ovenbird.process.atomic_file import move_into_place
from ovenbird.process.command import run

_COMMANDS = {"name": "db-name", "local_address": "db-local-address", "cluster_id": "db-cid", "server_id": "db-sid"}
_SCALAR = re.compile(rb'"(server_id|cluster_id|prev_index|prev_term|term|index|eid)":\s*(\d+|"[0-9a-f-]{36}")')


class Entry(NamedTuple):
    """A log entry or the snapshot, and where its JSON is in the file."""

    number: int
    """The Raft index."""
    term: int
    eid: str
    offset: int
    size_bytes: int


class RaftLog:
    """One file, even after another has taken its name. Its methods block, and raise `OSError`."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._fd = os.open(file, os.O_RDONLY | os.O_CLOEXEC)
        weakref.finalize(self, os.close, self._fd)  # a thread may still be reading when its task is cancelled
        self._offset = 0
        self._spans: list[Span] = []
        self.sid = self.cid = ""
        """Empty if the file is not a readable clustered database."""
        self.snapshot: Entry | None = None
        """None until the member has joined."""
        self.uncommitted: deque[Entry] = deque()
        self.replaced_at = 0
        """The first committed entry that the server has replaced, or 0. Nothing after that record is read."""

    @property
    def lineage(self) -> Lineage:
        """The lineage of the snapshot and the committed entries."""
        return tuple(self._spans)

    @property
    def committed(self) -> int:
        """The index of the last entry that is known to be committed."""
        return self._spans[-1].last if self._spans else 0

    @property
    def end(self) -> int:
        """The index of the last entry."""
        return self.committed + len(self.uncommitted)

    def is_current(self) -> bool:
        """Whether the file has been neither replaced nor shortened."""
        now = self._file.stat()
        return os.path.samestat(now, os.fstat(self._fd)) and now.st_size >= self._offset

    def is_half_joined(self) -> bool:
        """Whether the stopped member has a snapshot, but no configuration that lists it. Its server cannot start."""
        if self.snapshot is None:
            return False
        with mmap.mmap(self._fd, 0, access=mmap.ACCESS_READ) as content:
            return content.find(f'"{self.sid}":'.encode()) < 0  # only a configuration has server IDs as keys

    def advance(self) -> None:
        """Read the new records."""
        deque(self.read_committed(), maxlen=0)

    def read_committed(self) -> Iterator[Entry]:
        """Read the new records, and yield the entries that they commit. Like the server, stop at a damaged record."""
        reader = _Reader(self._fd)
        while not self.replaced_at and (found := reader.record_at(self._offset)) is not None:
            record, offset, size_bytes = found
            if not self._offset:
                self._read_header(record, offset, size_bytes)
            elif "index" in record:
                self._append(Entry(record["index"], record["term"], record.get("eid", ""), offset, size_bytes))
            elif record.get("commit_index", 0) <= self.end:
                while self.committed < record.get("commit_index", 0):
                    yield self._commit(self.uncommitted.popleft())
            self._offset = offset + size_bytes

    def changes(self, entry: Entry) -> tuple[bool, dict[str, Any]]:
        """Return whether an entry replaces the whole content, and its rows by table and UUID. None deletes a row."""
        record = _Reader(self._fd).record(entry.offset, entry.size_bytes)
        schema, tables = record.get("data") or record.get("prev_data") or (None, None)
        return schema is not None, {name: rows for name, rows in (tables or {}).items() if not name.startswith("_")}

    def sync(self) -> None:
        """Flush what was read to the disk. The server does not wait for that before it writes the next record."""
        os.fsync(self._fd)

    def copy_to(self, file: Path, *, uncommit_from: int = 0) -> None:
        """Write a copy, without the records that say that the entry `uncommit_from` or a later one is committed."""
        temporary, reader = file.with_name(f"{file.name}.new"), _Reader(self._fd)
        temporary.touch(mode=stat.S_IMODE(os.fstat(self._fd).st_mode))
        with temporary.open("wb") as copy:
            for record, start, size_bytes in reader.records():
                if not record.get("commit_index", 0) >= uncommit_from > 0:
                    copy.writelines(reader.chunks(start, size_bytes))
        move_into_place(temporary, file)

    def _read_header(self, record: dict[str, Any], offset: int, size_bytes: int) -> None:
        self.sid, self.cid = record.get("server_id", ""), record.get("cluster_id", "")
        if index := record.get("prev_index", 0):
            self.snapshot = Entry(index, record["prev_term"], "", offset, size_bytes)
            self._spans = [Span(record["prev_term"], index, index)]

    def _append(self, entry: Entry) -> None:
        if entry.number <= self.committed:
            self.replaced_at = entry.number
        elif self._spans and entry.number <= self.end + 1:
            while self.end >= entry.number:
                self.uncommitted.pop()
            self.uncommitted.append(entry)

    def _commit(self, entry: Entry) -> Entry:
        if entry.term != self._spans[-1].term:
            self._spans.append(Span(entry.term, entry.number, entry.number))
        span = self._spans[-1]
        has_beginning = len(self._spans) > 1  # the first transaction of the snapshot's term may be in the snapshot
        eid = span.eid or (entry.eid[:EID_DIGITS] if has_beginning else "")
        self._spans[-1] = Span(span.term, span.first, entry.number, eid)
        return entry


class _Reader(FrameReader):
    def record_at(self, start: int) -> tuple[dict[str, Any], int, int] | None:
        """Return a record, and the offset and size of its JSON.

        A long record is returned without its data. Its other keys are near its ends.
        """
        if (frame := self.frame_at(start)) is None:
            return None
        offset, size_bytes, head, tail = frame
        if size_bytes <= EDGE_BYTES:
            return parse_record(head), offset, size_bytes
        if not start and (header := _without_snapshot(head, tail)):
            return header, offset, size_bytes
        # An entry's data is an array, whose rows could have columns with these names. A header's keys are unique.
        edges = head.partition(b"[")[0] + tail.rpartition(b"]")[2] if start else head + tail
        return {key.decode(): json.loads(value) for key, value in _SCALAR.findall(edges)}, offset, size_bytes

    def records(self) -> Iterator[tuple[dict[str, Any], int, int]]:
        """Yield each record up to the first damaged one, with the offset and size of its frame."""
        start = 0
        while (found := self.record_at(start)) is not None:
            record, offset, size_bytes = found
            yield record, start, offset + size_bytes - start
            start = offset + size_bytes


def _without_snapshot(head: bytes, tail: bytes) -> dict[str, Any]:
    """Return the other members of a header from its two ends, or {}."""
    before, key, _ = head.partition(b'"prev_data":')
    for bracket in reversed(list(re.finditer(rb"\]", tail))) if key else ():
        with suppress(ValueError):  # the bracket is that of an IPv6 address
            return parse_record(before + key + b"null" + tail[bracket.end() :])
    return {}


def drop_replaced_entries(file: Path) -> None:
    """Remove the entries that later ones have replaced from a copy of a file. Raises `OSError`.

    `ovsdb-tool cluster-to-standalone` would apply them, although they were never committed.
    """
    temporary = file.with_name(f"{file.name}.new")
    with file.open("rb") as source, temporary.open("wb") as copy:
        reader, ranges, entries, end = _Reader(source.fileno()), {}, list[tuple[int, int]](), 0
        for record, start, size_bytes in reader.records():
            ranges[start], end = size_bytes, start + size_bytes
            if start and "index" in record:
                while entries and entries[-1][0] >= record["index"]:
                    del ranges[entries.pop()[1]]
                entries.append((record["index"], start))
        ranges[end] = file.stat().st_size - end  # ovsdb-tool reports any damage
        for start, size_bytes in ranges.items():
            copy.writelines(reader.chunks(start, size_bytes))
    temporary.replace(file)


async def header_value(file: Path, key: str) -> str:
    """Return a member of a file's header. Raises `OvenbirdError` if the file is damaged or lacks it.

    ovsdb-tool is only the last resort, because it loads the whole snapshot.
    """

    def read() -> str:
        with suppress(OSError, ValueError), file.open("rb") as opened:
            if found := _Reader(opened.fileno()).record_at(0):
                return str(found[0].get(key, ""))
        return ""

    return await asyncio.to_thread(read) or (await run("ovsdb-tool", _COMMANDS[key], str(file))).strip()


async def read_log(file: Path) -> RaftLog:
    """Read a whole file in a thread. Raises `OSError`."""
    log = RaftLog(file)
    await asyncio.to_thread(log.advance)
    return log
