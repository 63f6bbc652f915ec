"""Creates, verifies and retains backups of the three databases. Each central host backs up its own members hourly.

A backup is a tar file of standalone OVSDB databases, so the standard tools can use it too. The file gets its final name
only when it is complete. This module must never write to a database.
"""

import asyncio
import json
import logging
import math
import shutil
import tarfile
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from ovenbird.central.active_backup.currency import check_current
from ovenbird.central.backups.directory import backup_file, record_and_prune, stored_backups, unused_time_s
from ovenbird.central.backups.southbound import write_southbound
from ovenbird.central.databases.consistency import is_inconsistent
from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError, Refused, UserError
from ovenbird.model.layout import Layout
from ovenbird.model.lenient_json import from_json
from ovenbird.model.objects.kinds import Host
from ovenbird.model.records.clients import DatabaseClient, read_clients
from ovenbird.model.records.identity import as_uuid
from ovenbird.model.records.marks import TABLE as RECORDS
from ovenbird.model.records.marks import UUID_MARK, all_marks
from ovenbird.model.untrusted_json import read_object
from ovenbird.model.versions import is_older
from ovenbird.ovsdb import NotConnected, OvsdbError, probe_server
from ovenbird.plan.backups.retention import is_backup_due
from ovenbird.plan.backups.sb_seed import SEEDED_COLUMNS
from ovenbird.process.archive import MIB, BadArchive, Member, members
from ovenbird.process.atomic_file import make_directory, move_into_place
from ovenbird.process.command import CommandFailed, run
from ovenbird.process.daemons.schemas import write_snapshot
from ovenbird.process.progress import idle_timeout, server_at

BACKUP_MADE = "backup.made"
BACKUP_FAILED = "backup.failed"
FIRST_S = 300.0
"""The agent makes no backup until it has run for this long."""
CHECK_INTERVAL_S = 60.0
TOOL_S = 300.0
PROBE_S = 10.0
FORMAT = 1
METADATA_FILE = "about.json"
UNPACKED_PREFIX = "ovenbird-backup-"
_CONTENT = (METADATA_FILE, *(f"{database.short}.db" for database in Database))
_LATEST_S = datetime(9999, 1, 1, tzinfo=UTC).timestamp()
DECLARED_TABLES = {
    "Object": ("kind", "name", "spec", "assigned", "revision"),
    "Batch": ("revision", "part", "objects"),
    "Attachment": ("port", "node", "spec", "status"),
}
Rows = dict[str, list[dict[str, Any]]]
"""Rows in wire format, by table."""

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupMetadata:
    """The metadata stored in a backup."""

    cluster: str
    host: str
    made_s: int
    """Unix seconds."""
    revision: int
    """Revision of the desired state."""
    rows: Mapping[str, int]
    """Database -> number of rows counted in it: objects, switch ports and port bindings respectively."""
    format: int = FORMAT
    cluster_uuid: str = ""
    """Empty in a backup from before clusters had UUIDs. It is read from the Ovenbird database in the backup, because
    older versions reject an `about.json` with an unknown key."""


COUNTED = {Database.OVENBIRD: "Object", Database.NB: "Logical_Switch_Port", Database.SB: "Port_Binding"}


class Backups:
    """The backups of one host."""

    def __init__(self, cluster: str, host: str, layout: Layout) -> None:
        self._cluster = cluster
        self._host = host
        self._layout = layout

    async def run(self) -> None:
        """Create a backup every hour. One failure is only a warning, because any election can cause it."""
        began_s, failures, logged_error = time.monotonic(), 0, ""
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            if time.monotonic() - began_s < FIRST_S or not is_backup_due(self.times(), time.time()):
                continue
            try:
                await self.make()
                failures, logged_error = 0, ""
            except (OvenbirdError, OSError) as error:
                failures += 1
                if failures == 1:
                    _log.warning(BACKUP_FAILED, extra={"error": str(error)})
                    continue
                if str(error) != logged_error:
                    _log.error(BACKUP_FAILED, extra={"error": str(error)})
                logged_error = str(error)
                await asyncio.sleep(FIRST_S)

    def times(self) -> dict[int, Path]:
        """Return the backups on this host by creation time, in the order in which they were made."""
        return {backup.made_s: self._layout.backups / backup.name for backup in stored_backups(self._layout)}

    @contextmanager
    def scratch_directory(self) -> Iterator[Path]:
        """Provide a temporary directory on the file system that holds the backups."""
        self._layout.backups.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=self._layout.backups, prefix=".making-") as directory:
            yield Path(directory)

    async def make(self, to: Path | None = None) -> tuple[Path, BackupMetadata]:
        """Back up this host's members and verify the result. Old backups are pruned unless `to` is given.

        Raises OvenbirdError or OSError on failure, and leaves no partial file.
        """
        made_s = int(time.time()) if to else unused_time_s(self._layout, int(time.time()))
        file = _replaceable(to) if to else backup_file(self._layout, self._cluster, self._host, made_s)
        await check_current(self._layout)
        make_directory(file.parent)
        self._check_disk_space(file.parent)
        with tempfile.TemporaryDirectory(dir=file.parent, prefix=".making-") as directory:
            for database in Database:  # desired state first, because NB and SB derive from it
                await self._copy(database, Path(directory, f"{database.short}.db"))
            metadata = await _read_metadata(Path(directory), self._cluster, self._host, made_s)
            about = {key: value for key, value in asdict(metadata).items() if key != "cluster_uuid"}
            Path(directory, METADATA_FILE).write_text(json.dumps(about))
            archive = Path(directory, "whole")
            await asyncio.to_thread(_pack, Path(directory), archive)
            await asyncio.to_thread(_compare, Path(directory), archive)
            await asyncio.to_thread(move_into_place, archive, file)
        _log.info(BACKUP_MADE, extra={"file": str(file), "revision": metadata.revision, "bytes": file.stat().st_size})
        if to is None:
            await asyncio.to_thread(record_and_prune, self._layout, file, made_s, metadata.cluster_uuid)
        return file, metadata

    async def _copy(self, database: Database, file: Path) -> None:
        remote = f"unix:{self._layout.database_run(database)}.sock"
        try:
            async with idle_timeout(PROBE_S, server_at(remote)):
                served = {one.name: one for one in await probe_server(remote, timeout_s=math.inf)}
            if database.value not in served or not served[database.value].connected:
                raise NotConnected("the server is not connected to a majority")  # ovsdb-client would block
            if is_inconsistent(self._layout, database, served[database.value].sid or ""):
                message = f"the {database.short} member on {self._host} is inconsistent"
                raise Refused(message, code="inconsistent", subject=self._host, hint="check `ovenbird status`")
            if database is Database.SB:
                await write_southbound(remote, file, timeout_s=TOOL_S)
            else:
                await write_snapshot(remote, database.value, file, timeout_s=TOOL_S)
        except (CommandFailed, OvsdbError, TimeoutError) as error:
            raise OvenbirdError(
                f"cannot read database {database.short}",
                subject=database.short,
                evidence=error.evidence if isinstance(error, CommandFailed) else str(error) or "no response",
                hint=(
                    "a backup needs this host's database servers to be running and to have quorum; check "
                    "`ovenbird status`"
                ),
            ) from error

    def _check_disk_space(self, directory: Path) -> None:
        files = [self._layout.database_file(database) for database in Database]
        needed = 2 * sum(file.stat().st_size for file in files if file.exists())
        free = shutil.disk_usage(directory).free
        if free < needed:
            raise Refused(
                f"{directory} has {free / 1e6:.1f} MB free, but a backup may need {needed / 1e6:.1f} MB",
                code="no_room",
                subject=str(directory),
                hint="free disk space, or write to another disk with `ovenbird backup create FILE`",
            )


def _replaceable(target: Path) -> Path:
    """Return the file that a backup may replace, which for a symbolic link is its target. Raises UserError."""
    if target.exists() and (not target.is_file() or _is_descriptor(target)):
        hint = "name a file, or use `ovenbird backup create -` to write to the standard output"
        raise UserError(f"{target} is not a regular file", subject=str(target), hint=hint)
    return target.resolve() if target.is_symlink() else target


def _is_descriptor(path: Path) -> bool:
    """Whether a path is a link such as /dev/stdout. It may lead to a regular file, which the shell has open."""
    if not path.is_symlink():
        return False
    directory = path.parent.resolve()
    return directory.is_relative_to("/proc") or _is_descriptor(directory / path.readlink())


def _pack(directory: Path, archive: Path) -> None:
    with tarfile.open(archive, "w:gz", compresslevel=1) as packed:
        for name in _CONTENT:
            packed.add(directory / name, name)
    archive.chmod(0o600)


def _compare(directory: Path, archive: Path) -> None:
    """Raise UserError unless an archive has exactly the files of a directory, whose databases have been opened."""
    # The size limit must never stop a cluster from backing itself up.
    limit_mib, missing = sum((directory / name).stat().st_size for name in _CONTENT) // MIB + 2, set(_CONTENT)
    try:
        for member in members(archive, limit_mib):
            if member.name in missing:
                with (directory / member.name).open("rb") as original:
                    if all(original.read(len(chunk)) == chunk for chunk in member.chunks) and not original.read(1):
                        missing.remove(member.name)
    except BadArchive as error:
        raise _bad_backup_error(archive, str(error)) from error
    if missing:
        raise _bad_backup_error(archive, f"not written correctly: {', '.join(sorted(missing))}")


@dataclass(frozen=True, slots=True)
class Unpacked:
    """A backup whose databases are in a directory."""

    file: Path
    directory: Path
    metadata: BackupMetadata

    def path(self, database: Database) -> Path:
        """Return the file of one database."""
        return self.directory / f"{database.short}.db"

    async def verify(self) -> BackupMetadata:
        """Open every database, check the row counts and return the metadata. Raises UserError if the backup is bad."""
        metadata = self.metadata
        found = await _read_metadata(self.directory, metadata.cluster, metadata.host, metadata.made_s)
        if replace(found, cluster_uuid="") != metadata:
            raise _bad_backup_error(self.file, f"its metadata is {metadata}, but its content is {found}")
        return found

    async def desired_state(self) -> tuple[BackupMetadata, Rows, Rows]:
        """Return the metadata, the desired state, and the SB rows on which the flows of the hosts depend."""
        rows = await _select_tables(self.path(Database.OVENBIRD), DECLARED_TABLES)
        seeded = {table: ("_uuid", *names) for table, names in SEEDED_COLUMNS.items()}
        southbound = await _select_tables(self.path(Database.SB), seeded)
        _, marks = await _read_cluster_row(self.path(Database.OVENBIRD))
        return replace(self.metadata, cluster_uuid=as_uuid(marks.get(UUID_MARK, ""))), rows, southbound

    async def members(self) -> tuple[dict[str, Host], tuple[DatabaseClient, ...]]:
        """Return the declared hosts and the clients of the cluster. A host that cannot be read is left out."""
        content, hosts = self.path(Database.OVENBIRD), {}
        for row in await _select(content, "Object", ("kind", "name", "spec")):
            with suppress(ValueError):
                if row["kind"] == "Host":
                    hosts[str(row["name"])] = Host.model_validate_json(row["spec"])
        return hosts, read_clients(await _read_marks(content))


async def unpack(
    file: Path, directory: Path, limit_mib: int | None = None, *, only: Database | None = None
) -> Unpacked:
    """Unpack a backup's databases, or `only` one of them. Raises UserError if the backup is bad."""
    if not file.exists():
        raise UserError(
            f"{file} does not exist", subject=str(file), hint="`ovenbird backup list` shows the backups on this host"
        )
    try:
        metadata = parse_metadata(await asyncio.to_thread(_extract, file, directory, limit_mib, only))
    except BadArchive as error:
        raise _bad_backup_error(file, str(error)) from error
    return Unpacked(file, directory, metadata)


async def verify(file: Path, *, limit_mib: int | None = None) -> BackupMetadata:
    """Unpack and verify a backup, and return its metadata."""
    with tempfile.TemporaryDirectory(prefix=UNPACKED_PREFIX) as directory:
        return await (await unpack(file, Path(directory), limit_mib)).verify()


def parse_metadata(content: bytes) -> BackupMetadata:
    """Parse the `about.json` of a backup. Raises BadArchive."""
    try:
        found = BackupMetadata(**json.loads(content))
    except (ValueError, TypeError, RecursionError) as error:
        raise BadArchive(str(error)) from error
    is_typed = from_json(BackupMetadata, read_object(content.decode(errors="replace"))) == found
    if not is_typed or found.made_s > _LATEST_S:
        raise BadArchive(f"{METADATA_FILE} has an invalid value")
    return found


def _extract(file: Path, directory: Path, limit_mib: int | None, only: Database | None) -> bytes:
    """Extract the databases of a backup into a directory, and return its `about.json`."""
    metadata, missing = b"", set(_CONTENT)
    for member in members(file, limit_mib):
        if member.name == METADATA_FILE:
            metadata = member.read(MIB)
        elif member.name in (_CONTENT if only is None else (f"{only.short}.db",)):  # ignore all other entries
            _write(member, directory)
        missing.discard(member.name)
    if missing:
        raise BadArchive(f"missing from the archive: {', '.join(sorted(missing))}")
    return metadata


def _write(member: Member, directory: Path) -> None:
    try:
        if member.size_bytes > (free := shutil.disk_usage(directory).free):
            raise OSError(f"it needs {member.size_bytes / 1e6:.1f} MB, but only {free / 1e6:.1f} MB are free")
        with (directory / member.name).open("wb") as unpacked:
            unpacked.writelines(member.chunks)
    except OSError as error:
        raise Refused(
            f"{member.name} cannot be unpacked in {directory.parent}",
            code="no_room",
            subject=str(directory.parent),
            evidence=str(error),
            hint="free disk space there, or set TMPDIR to a directory on another disk",
        ) from error


def _bad_backup_error(file: Path, why: str) -> UserError:
    return UserError(f"{file} is not a valid backup", code="bad_backup", subject=str(file), evidence=why)


async def _read_metadata(directory: Path, cluster: str, host: str, made_s: int) -> BackupMetadata:
    """Compute the metadata of the databases in a directory."""
    files = {database: directory / f"{database.short}.db" for database in Database}
    revision, marks = await _read_cluster_row(files[Database.OVENBIRD])
    uuid = as_uuid(marks.get(UUID_MARK, ""))
    rows = {
        database.short: len(await _select(files[database], table, ("_uuid",))) for database, table in COUNTED.items()
    }
    return BackupMetadata(cluster=cluster, host=host, made_s=made_s, revision=revision, rows=rows, cluster_uuid=uuid)


async def _read_cluster_row(file: Path) -> tuple[int, dict[str, str]]:
    """Return the revision and the marks in a copy of the Ovenbird database."""
    for row in await _select(file, "Cluster"):
        try:
            _, marks = row.get("marks", ("map", ()))  # older schemas lack the column
            return int(row.get("revision", 0)), {str(key): str(value) for key, value in marks}
        except (TypeError, ValueError) as error:  # the file brings its own schema
            raise _bad_backup_error(file, f"table Cluster has a column of another type: {error}") from error
    return 0, {}


async def _read_marks(file: Path) -> dict[str, str]:
    """Return all marks in a copy of the Ovenbird database, including those in the table `Record`."""
    _, in_map = await _read_cluster_row(file)
    version = await run("ovsdb-tool", "db-version", str(file), timeout_s=TOOL_S)
    rows = await _select(file, RECORDS, ("key", "value")) if not is_older(version.strip(), "1.9.0") else []
    return all_marks([{"marks": in_map}], [{"key": str(row["key"]), "value": str(row["value"])} for row in rows])


async def _select(file: Path, table: str, columns: Sequence[str] = ()) -> list[dict[str, Any]]:
    return (await _select_tables(file, {table: columns}))[table]


async def _select_tables(file: Path, tables: Mapping[str, Sequence[str]]) -> Rows:
    """Return these columns of the tables, or all columns if none are named. Each call loads the whole file."""
    database = next(database for database in Database if file.stem == database.short)
    selects = [
        {"op": "select", "table": table, "where": []} | ({"columns": list(columns)} if columns else {})
        for table, columns in tables.items()
    ]
    try:
        query = json.dumps([database.value, *selects])
        answers = json.loads(await run("ovsdb-tool", "query", str(file), query, timeout_s=TOOL_S))
        return {table: answer["rows"] for table, answer in zip(tables, answers, strict=True)}
    except (CommandFailed, ValueError, KeyError, TypeError) as error:
        raise _bad_backup_error(file, str(error)) from error
