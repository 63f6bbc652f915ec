"""Copies SB for a backup, without its logical flows.

They are most of SB, and ovn-northd derives them from NB. A server that sends them answers nobody else for seconds, so
that a gateway failover would wait for the hourly backup.
"""

import asyncio
import hashlib
import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError
from ovenbird.process.atomic_file import PRIVATE
from ovenbird.process.command import run
from ovenbird.process.progress import server_at

DERIVED_TABLE = "Logical_Flow"


async def write_southbound(remote: str, file: Path, *, timeout_s: float) -> None:
    """Write a standalone database file that only root can read. Raises `OvenbirdError`."""

    async def ask(command: str, argument: str) -> str:
        words = ("ovsdb-client", "--no-leader-only", command, remote, argument)
        return await run(*words, timeout_s=timeout_s, server=server_at(remote))

    schema = await ask("get-schema", Database.SB.value)
    selects = [
        {"op": "select", "table": name, "where": [], "columns": ["_uuid", *_stored_columns(table)]}
        for name, table in json.loads(schema)["tables"].items()
        if name != DERIVED_TABLE
    ]
    answer = await ask("query", json.dumps([Database.SB.value, *selects]))  # one transaction, so it is consistent
    await asyncio.to_thread(_write, file, schema, [select["table"] for select in selects], answer)


def _stored_columns(table: Mapping[str, Any]) -> list[str]:
    return [name for name, column in table["columns"].items() if not column.get("ephemeral")]


def _write(file: Path, schema: str, tables: Sequence[str], answer: str) -> None:
    """Write the schema and one transaction, as in ovsdb(5)."""
    results = json.loads(answer, object_hook=_encoded_row)
    if failed := [result for result in results if result and "error" in result]:  # the schema has just been converted
        raise OvenbirdError("cannot read database sb", subject="sb", evidence=str(failed[0]), hint="try again")
    pieces: list[bytes] = []
    for table, result in zip(tables, results, strict=True):
        pieces += [b"," if pieces else b"{", f'"{table}":{{'.encode(), b",".join(result.pop("rows")), b"}"]
    file.touch(mode=PRIVATE)
    with file.open("wb") as copy:
        for record in ([schema.strip().encode(), b"\n"], [*pieces, b"}\n"]):
            digest = hashlib.sha1(usedforsecurity=False)
            for piece in record:
                digest.update(piece)
            copy.writelines((f"OVSDB JSON {sum(map(len, record))} {digest.hexdigest()}\n".encode(), *record))


def _encoded_row(found: dict[str, Any]) -> object:
    """Return a row as a member of its table. A hook for each row also lets the event loop run during the parsing."""
    if "_uuid" not in found:
        return found
    _, uuid = found.pop("_uuid")
    return f'"{uuid}":{json.dumps(found, separators=(",", ":"))}'.encode()
