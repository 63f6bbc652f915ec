"""Reads the file of an active-backup database (ovsdb(5), "Standalone Format"), and archives it.

A server stops reading at a bad record and serves the rest, whether a power loss has torn the last record or the disk
has damaged an earlier one. Only the first is harmless.
"""

import asyncio
import mmap
import os
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import BinaryIO, NamedTuple

from ovenbird.central.databases.archives import Position, archive_name, request_examination
from ovenbird.central.databases.frames import Frame, FrameReader
from ovenbird.model.cluster import Database
from ovenbird.model.layout import Layout
from ovenbird.plan.databases.terms import StoredTerm
from ovenbird.process.atomic_file import copy_atomically

FORMER, DAMAGED = "former", "damaged"
"""Why a file is archived."""
_MAGIC = b"OVSDB JSON "


class Condition(NamedTuple):
    """The condition of a file."""

    intact_bytes: int
    """How much of it a server reads."""
    is_damaged: bool
    """Whether intact records follow a bad one, or one of the first two is bad.

    These are the schema and, after a compaction, all data. They were synced before the file got its name.
    """


def frames(stream: BinaryIO) -> Iterator[tuple[int, Frame]]:
    """Yield all intact records with their offsets, also those that follow a bad one."""
    if not os.fstat(stream.fileno()).st_size:
        return
    reader, start = FrameReader(stream.fileno()), 0
    with mmap.mmap(stream.fileno(), 0, access=mmap.ACCESS_READ) as content:
        while start >= 0:
            if (frame := reader.frame_at(start)) is not None:
                yield start, frame
            start = frame.end if frame else content.find(_MAGIC, start + 1)


def condition(file: Path) -> Condition:
    """Check all records of a file. Raises `OSError`."""
    intact_bytes = count = 0
    with file.open("rb") as stream:
        for start, frame in frames(stream):
            if start != intact_bytes:
                return Condition(intact_bytes, is_damaged=True)
            intact_bytes, count = frame.end, count + 1
        has_rest = intact_bytes < os.fstat(stream.fileno()).st_size
    return Condition(intact_bytes, is_damaged=not count or (count == 1 and has_rest))


async def archive(layout: Layout, database: Database, why: str, terms: Sequence[StoredTerm] | None) -> Path:
    """Copy a file, and have it examined for lost changes unless `terms` is None. Raises `OSError`.

    `terms` are those of this host's copy of the Ovenbird database, as far as they are known.
    """
    file = layout.database_file(database)
    archived, copy = archive_name(file, why), file.with_suffix(".copy")
    await asyncio.to_thread(copy_atomically, file, copy)
    if terms is not None:
        is_disposable = why == FORMER and bool(terms)  # without terms, an examination cannot find every loss
        request_examination(layout, database, archived, Position(), terms=tuple(terms), is_disposable=is_disposable)
    copy.rename(archived)
    return archived
