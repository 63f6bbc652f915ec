"""Archives a member's file, with a record that has it examined for lost changes (`operations.databases.losses`).

Nothing prunes an archive that has lost changes, or its record.
"""

import json
import secrets
from dataclasses import dataclass
from pathlib import Path

from ovenbird.model.cluster import Database
from ovenbird.model.layout import Layout
from ovenbird.model.lenient_json import from_json, to_json
from ovenbird.model.records.losses import LostChanges
from ovenbird.model.untrusted_json import read_object
from ovenbird.plan.databases.terms import StoredTerm
from ovenbird.process.atomic_file import PRIVATE, dated_path, write_atomically


@dataclass(frozen=True, slots=True, kw_only=True)
class Position:
    """What a host remembers about its member, outside the member's file."""

    sid: str = ""
    lineage: str = ""
    fault: str = ""
    """`DIVERGED` or `OUTDATED` if the member must never run again."""
    diverged_at: int = 0
    """The first index at which the member differs from its cluster."""
    was_read: bool = False
    """Whether clients may have read from the member since it diverged."""
    abandoned_to: int = 0
    """The last index that the member committed before its rewind. Its reports up to that index no longer count."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ArchiveRecord:
    """An archive that is still to be examined, or that has lost changes."""

    id: str
    database: Database
    archive: str
    position: Position
    terms: tuple[StoredTerm, ...] = ()
    """With active-backup databases: the terms of the archived copy, as far as they are known."""
    is_disposable: bool = False
    """Whether the archive is deleted if it has no lost changes."""
    lost: LostChanges | None = None
    """None until it is examined."""
    is_reported: bool = False
    is_resynchronized: bool = False

    def file(self, layout: Layout) -> Path:
        """Return the path of this record."""
        return layout.archive_records / f"{self.id}.json"

    def write(self, layout: Layout) -> None:
        """Store the record. Lost objects may have passwords."""
        write_atomically(self.file(layout), json.dumps(to_json(self)), mode=PRIVATE)


def read_archive_record(file: Path) -> ArchiveRecord | None:
    """Return a record, or None if this version cannot read it. Raises `OSError`."""
    return from_json(ArchiveRecord, read_object(file.read_text()))


def read_position(layout: Layout, database: Database) -> Position:
    """Return the recorded position of this host's member; an empty one if there is none."""
    try:
        text = layout.member_position(database).read_text(errors="replace")
    except FileNotFoundError:
        return Position()
    return from_json(Position, read_object(text)) or Position()


def archive_name(file: Path, why: str) -> Path:
    """Return the path under which a database file is archived now."""
    return dated_path(file.with_name(f"{file.name}.{why}"))


def request_examination(
    layout: Layout,
    database: Database,
    archive: Path,
    position: Position,
    *,
    terms: tuple[StoredTerm, ...] = (),
    is_disposable: bool = False,
) -> None:
    """Have an archive examined. Call this before it gets its name, so that a crash cannot hide a loss."""
    ArchiveRecord(
        id=secrets.token_hex(4),
        database=database,
        archive=str(archive),
        position=position,
        terms=terms,
        is_disposable=is_disposable,
    ).write(layout)
