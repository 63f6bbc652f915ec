"""Imports networks from another OVN installation and exports NB and SB. An import is all or nothing.

The source can be a standalone or clustered database file, an Ovenbird backup, or a running server. It is copied first
and never modified.
"""

import asyncio
import json
import re
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from ovenbird.central.active_backup.currency import check_current
from ovenbird.central.backups.backups import Unpacked, unpack
from ovenbird.central.raft.log import drop_replaced_entries
from ovenbird.model.cluster import Cluster, Database
from ovenbird.model.errors import OvenbirdError, Refused, Timeout, Unavailable, UserError
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import (
    Client,
    ConstraintViolation,
    DeadlineExceeded,
    DuplicateUuid,
    OvsdbError,
    ReferentialIntegrityViolation,
)
from ovenbird.ovsdb.transaction import read_answers
from ovenbird.plan.transfer.nb_import import Content, ImportPlan
from ovenbird.process.archive import is_archive
from ovenbird.process.atomic_file import make_directory, move_into_place
from ovenbird.process.command import CommandFailed, run
from ovenbird.process.daemons.schemas import write_snapshot
from ovenbird.process.system.keys import tls_of

TOOL_S = 300.0
CONNECT_S = 20.0
COMMIT_S = 300.0
EXPORTED = {Database.NB: "ovnnb_db.db", Database.SB: "ovnsb_db.db"}
"""The file names that ovn-ctl(8) expects in /var/lib/ovn."""
_HEADER = re.compile(rb"OVSDB (?:JSON|CLUSTER) (\d+) [0-9a-f]{40}\n")
_SCHEMA = b'"tables":{'
"""Only a schema contains this key. User-chosen names are JSON values, in which quotes are escaped."""


async def read(origin: str | Unpacked) -> Content:
    """Return the content of the NB at an address, in a file or in a backup. Raises `UserError` if it cannot be read."""
    source = origin if isinstance(origin, str) else str(origin.file)
    with tempfile.TemporaryDirectory(prefix="ovenbird-import-") as text:
        directory = Path(text)
        try:
            file = await _fetch(origin, directory) if isinstance(origin, str) else origin.path(Database.NB)
            if await _is_clustered(file):
                file = await _standalone(source, file)
            plain = directory / "plain.db"
            await run("ovsdb-tool", "compact", str(file), str(plain), timeout_s=TOOL_S)
            found = await asyncio.to_thread(_content, plain)
        except (CommandFailed, Timeout, OSError, ValueError) as error:
            evidence = error.evidence if isinstance(error, OvenbirdError) else str(error)
            hint = "specify a database file, tcp:ADDRESS:6641 or unix:SOCKET"
            raise UserError(f"cannot read {source}", subject=source, evidence=evidence, hint=hint) from error
    name = found.schema.get("name")
    if name != Database.NB.value:
        hint = "only NB is imported; ovn-northd generates SB from it"
        raise UserError(f"{source} is {name}, not {Database.NB.value}", subject=source, hint=hint)
    return found


async def read_own(layout: Layout) -> Content:
    """Return the content of this host's NB member."""
    try:
        return await read(f"unix:{layout.database_run(Database.NB)}.sock")
    except UserError as error:
        hint = "NB needs quorum and a running server on this host; check `ovenbird status`"
        raise Unavailable("cannot read this cluster's NB", subject="nb", evidence=error.evidence, hint=hint) from error


async def commit(cluster: Cluster, layout: Layout, takeover: ImportPlan) -> None:
    """Write the import in one transaction.

    After `Refused` or `Unavailable`, nothing was written. After `Timeout`, the outcome is unknown.
    """
    operations = [*takeover.operations, {"op": "comment", "comment": "ovenbird import"}]
    # Probing is off, because the server does not respond while it processes a large transaction.
    async with Client(Database.NB.value, cluster.remotes(Database.NB), tls=tls_of(cluster), probe_interval_ms=0) as nb:
        try:
            await nb.wait_connected(timeout_s=CONNECT_S)
        except DeadlineExceeded as error:
            raise Unavailable("NB has no reachable leader", subject="nb", evidence=str(error)) from error
        try:
            answers = await nb.call("transact", [Database.NB.value, *operations], timeout_s=COMMIT_S)
            read_answers([json.dumps(one) for one in operations], answers)
        except OvsdbError as error:
            await _check_outcome(layout, takeover, error)


async def _check_outcome(layout: Layout, takeover: ImportPlan, error: OvsdbError) -> None:
    """Return if the import was committed after all: a server that loses leadership runs a transaction again."""
    with suppress(Unavailable):
        ours = await read_own(layout)
        if all(one["uuid"] in ours.tables for one in takeover.operations if one["op"] == "insert"):
            return
    if isinstance(error, ConstraintViolation | ReferentialIntegrityViolation | DuplicateUuid):
        message = "NB rejected the imported rows; nothing was changed"
        raise Refused(message, code="cannot_import", subject="nb", evidence=str(error)) from error
    raise Timeout(
        "NB did not confirm the import: either all rows were imported or none",
        code="outcome_unknown",
        subject="nb",
        evidence=str(error),
        hint="run the same command again; rows that were already imported are not duplicated",
    ) from error


async def export(layout: Layout, directory: Path) -> dict[Database, Path]:
    """Write NB and SB as standalone database files, both or neither, and return their paths."""
    files = {database: directory / name for database, name in EXPORTED.items()}
    if there := [str(file) for file in files.values() if file.exists()]:
        raise UserError(f"{', '.join(there)} already exists", subject=there[0], hint="choose another directory")
    await check_current(layout)
    make_directory(directory)
    with tempfile.TemporaryDirectory(dir=directory, prefix=".making-") as making:
        for database, file in files.items():
            remote = f"unix:{layout.database_run(database)}.sock"
            await write_snapshot(remote, database.value, Path(making, file.name), timeout_s=TOOL_S)
        for file in files.values():
            await asyncio.to_thread(move_into_place, Path(making, file.name), file)
    return files


async def _fetch(source: str, directory: Path) -> Path:
    """Return a local copy of a source, in the source's own format."""
    copy = directory / "copy.db"
    if source.startswith("ssl:"):
        hint = (
            f"run `ovsdb-client -p KEY -c CERTIFICATE -C CA backup {source} {Database.NB.value} > nb.db`, then "
            "import nb.db"
        )
        raise UserError(f"{source} requires the TLS keys of that installation", subject=source, hint=hint)
    if source.startswith(("tcp:", "unix:")):
        await write_snapshot(source, Database.NB.value, copy, timeout_s=TOOL_S)
    elif await asyncio.to_thread(is_archive, Path(source)):
        return (await unpack(Path(source), directory, only=Database.NB)).path(Database.NB)
    else:
        await asyncio.to_thread(shutil.copyfile, source, copy)
    return copy


async def _is_clustered(file: Path) -> bool:
    try:
        await run("ovsdb-tool", "db-is-clustered", str(file))
    except CommandFailed as error:
        if error.status == 2:  # it is standalone: see ovsdb-tool(1)
            return False
        raise
    return True


async def _standalone(source: str, file: Path) -> Path:
    """Convert a clustered database file to a standalone one.

    ovsdb-tool 3.1.0 ignores schema changes after the last snapshot in the log (fixed by 5575539f6).
    """
    alone = file.with_name("alone.db")
    await asyncio.to_thread(drop_replaced_entries, file)
    await run("ovsdb-tool", "cluster-to-standalone", str(alone), str(file), timeout_s=TOOL_S)
    meant, found = await asyncio.to_thread(lambda: (_last_schema(file), _last_schema(alone)))
    if meant != found:
        raise UserError(
            f"cannot read {source} completely: it contains a schema change, and this ovsdb-tool would lose rows",
            subject=source,
            evidence=f"schema {meant}, read as {found}",
            hint=(
                "import from the running server's address, or compact the file first with `ovs-appctl -t "
                f"/run/ovn/ovnnb_db.ctl ovsdb-server/compact {Database.NB.value}`"
            ),
        )
    return alone


def _last_schema(file: Path) -> str:
    found = ""
    for record in _records(file):
        if _SCHEMA in record:
            found = _version(json.loads(record.decode(errors="replace")))
    return found


def _version(record: Any) -> str:
    """Return the version of the schema nested anywhere in a record."""
    if isinstance(record, dict):
        if "tables" in record:
            return str(record.get("version", ""))
        record = list(record.values())
    return next((found for one in record if isinstance(one, list | dict) and (found := _version(one))), "")


def _content(file: Path) -> Content:
    """Return the content of a compacted file, which is its schema and one transaction with all rows."""
    schema, *changes = (json.loads(record.decode(errors="replace")) for record in _records(file))
    rows = changes[0] if changes else {}
    return Content(schema, {table: rows[table] for table in rows if not table.startswith("_")})


def _records(file: Path) -> Iterator[bytes]:
    with file.open("rb") as opened:
        while header := _HEADER.fullmatch(opened.readline()):
            yield opened.read(int(header[1]))
