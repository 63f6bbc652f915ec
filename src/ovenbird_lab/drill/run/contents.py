"""Reads the content of each database member through its local Unix socket, so that members can be compared.

Ephemeral columns (RFC 7047 section 3.2) and `_version` are local to a server and are excluded. Everything else is
replicated and must be equal when no write is in progress. This module must not write.
"""

import asyncio
import hashlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import OvsdbError, parse_remote
from ovenbird.ovsdb.connection import Connection
from ovenbird.process.waiting import async_attempts
from ovenbird_lab.drill.watch.member_watch import member_status
from ovenbird_lab.lab.node import Node

QUERY_TIMEOUT_S = 10.0
RETRY_S = 0.2

Tables = Mapping[str, Mapping[str, Mapping[str, Any]]]
"""Table -> row UUID -> columns in wire format."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberContent:
    """One member's content and membership. If `error` is set, the other fields are empty."""

    node: str
    error: str = ""
    digest: str = ""
    servers: tuple[str, ...] = ()
    """The sorted "NICKNAME ADDRESS" of every member that it knows."""
    cid: str = ""
    tables: Tables = field(default_factory=dict)

    def to_json(self) -> dict[str, Any]:
        """Return the summary that is stored in the run record."""
        return {"digest": self.digest, "servers": list(self.servers), "cid": self.cid, "error": self.error}


async def wait_until_equal(database: Database, nodes: Sequence[Node], *, timeout_s: float) -> list[MemberContent]:
    """Return every member's content as soon as all are equal, or when the timeout expires.

    Heartbeats are written continuously and followers lag slightly, so being equal once is sufficient.
    """
    async for _ in async_attempts(timeout_s, RETRY_S):
        members = await asyncio.gather(*(content(database, node) for node in nodes))
        if len({member.digest for member in members}) == 1 and not any(member.error for member in members):
            break
    return members


async def content(database: Database, node: Node) -> MemberContent:
    """Read the complete content of one member. Errors are returned in `error`, not raised."""
    try:
        run = Layout().database_run(database)
        tables = await _dump(database, str(node.path(f"{run}.sock")))
        status = await member_status(str(node.path(f"{run}.ctl")), database, timeout_s=QUERY_TIMEOUT_S)
    except (OvsdbError, OvenbirdError, OSError) as error:
        return MemberContent(node=node.name, error=str(error) or type(error).__name__)
    return MemberContent(
        node=node.name,
        digest=hashlib.sha256(json.dumps(tables, sort_keys=True).encode()).hexdigest(),
        servers=tuple(sorted(f"{member.nickname} {member.address}" for member in status.members)),
        cid=status.cid,
        tables=tables,
    )


async def _dump(database: Database, socket: str) -> dict[str, dict[str, dict[str, Any]]]:
    connection = await Connection.open(
        parse_remote(f"unix:{socket}"), None, probe_interval_ms=0, timeout_s=QUERY_TIMEOUT_S
    )
    try:
        schema = await connection.call("get_schema", [database.value], timeout_s=QUERY_TIMEOUT_S)
        names = sorted(schema["tables"])
        selects = [
            {"op": "select", "table": name, "where": [], "columns": ["_uuid", *_columns(schema["tables"][name])]}
            for name in names
        ]
        results = await connection.call("transact", [database.value, *selects], timeout_s=QUERY_TIMEOUT_S)
    finally:
        await connection.close()
    return {
        name: {
            row["_uuid"][1]: {column: _sorted(value) for column, value in row.items() if column != "_uuid"}
            for row in result["rows"]
        }
        for name, result in zip(names, results, strict=True)
    }


def _columns(table: Mapping[str, Any]) -> list[str]:
    return sorted(name for name, column in table["columns"].items() if not column.get("ephemeral"))


def _sorted(value: Any) -> Any:
    """Sort the elements of an OVSDB set or map, whose order depends on the server."""
    if isinstance(value, list) and value[0] in ("set", "map"):
        return [value[0], sorted(value[1], key=json.dumps)]
    return value
