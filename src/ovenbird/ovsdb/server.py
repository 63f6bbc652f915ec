"""Reads a server's status from its `_Server` database (ovsdb-server(5)), and checks whether the server is usable.

This module is pure except for `probe_server`, which does a single read.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from ovenbird.ovsdb.connection import Connection
from ovenbird.ovsdb.errors import NotConnected, NotLeader, ProtocolError, StaleServer, WrongCluster, reading
from ovenbird.ovsdb.remotes import Tls, describe, parse_remote

SERVER_COLUMNS = ("name", "model", "connected", "leader", "schema", "cid", "sid", "index")
STALE = "stale:"
"""The beginning of the reason for rejecting a server whose log ends before an entry that the client has seen."""
_TYPES = {"name": str, "model": str, "connected": bool, "leader": bool, "cid": str, "sid": str, "index": int}


@dataclass(frozen=True, slots=True)
class ServerDatabase:
    """One row of `_Server.Database`: one database as one server sees it."""

    name: str
    model: str
    """standalone, clustered or relay."""
    connected: bool
    """Whether the server is connected to a majority of its cluster. Always true for a standalone database."""
    leader: bool
    cid: str | None
    sid: str | None
    index: int | None
    """Index of the server's Raft log, or None if the database is not clustered."""
    has_schema: bool
    """False while a member has not finished joining."""
    row_uuid: str | None = field(default=None, compare=False)
    """Identifies the server process, even of a standalone database: `_Server` is neither stored nor replicated."""


ServerInfo = ServerDatabase


def read_row(wire: Mapping[str, Any], old: ServerDatabase | None = None) -> ServerDatabase:
    """Read a row, or the changed columns of one. An `initial` row leaves default values out."""
    start = old or ServerDatabase("", "standalone", False, False, None, None, None, False)
    new: dict[str, Any] = {}
    for column in ("name", "model", "connected", "leader"):
        if column in wire:
            new[column] = wire[column]
    for column in ("cid", "sid", "index"):
        if column in wire:
            new[column] = _optional(wire[column])
    if "_uuid" in wire:
        new["row_uuid"] = str(_optional(wire["_uuid"]))
    if "schema" in wire:
        new["has_schema"] = _optional(wire["schema"]) is not None
    for column, kind in _TYPES.items():
        if new.get(column) is not None and not isinstance(new[column], kind):
            raise ProtocolError(f"the server's status has an invalid {column}: {new[column]!r:.100}")
    return replace(start, **new)


def _optional(wire: Any) -> Any:
    if isinstance(wire, list):
        if wire[0] == "set":
            return _optional(wire[1][0]) if wire[1] else None
        return wire[1]
    return wire


def judge(
    server: ServerDatabase, *, leader_only: bool, cluster_id: str | None, min_index: Mapping[str | None, int]
) -> None:
    """Raise NotConnected, NotLeader, WrongCluster or StaleServer if this server must not be used.

    `min_index` has the highest log index that this client has seen, by cluster ID.
    """
    if cluster_id is not None and server.cid != cluster_id:
        raise WrongCluster(f"wrong cluster: it has {server.cid or 'none'}, expected {cluster_id}")
    if not server.has_schema:
        raise NotConnected("has no schema yet (still joining its cluster?)")
    if not server.connected:
        raise NotConnected("disconnected from its cluster's majority")
    if leader_only and not server.leader:
        raise NotLeader("a relay, not the leader" if server.model == "relay" else "not the leader")
    least = min_index.get(server.cid, 0)
    if server.index is not None and server.index < least:
        raise StaleServer(f"{STALE} its log ends at index {server.index}, this client has already seen {least}")


async def probe_server(remote: str, *, tls: Tls | None = None, timeout_s: float) -> tuple[ServerDatabase, ...]:
    """Return the status of all databases on one server, except `_Server`, and disconnect.

    Raises NotConnected with the reason, ConnectionLost (for example while the server joins its cluster),
    DeadlineExceeded or ProtocolError.
    """
    try:
        connection = await Connection.open(parse_remote(remote), tls, probe_interval_ms=0, timeout_s=timeout_s)
    except OSError as error:
        raise NotConnected(f"{remote}: {describe(error)}") from error
    try:
        columns = list({"_uuid", *SERVER_COLUMNS} - {"schema"})  # the schemas would be most of the reply
        select = {"op": "select", "table": "Database", "where": [], "columns": columns}
        joined = select | {"where": [["schema", "!=", ["set", []]]], "columns": ["name"]}
        answer = await connection.call("transact", ["_Server", select, joined], timeout_s=timeout_s)
    finally:
        await connection.close()
    with reading(f"the status of {remote}"):
        with_schema = {row["name"] for row in answer[1]["rows"]}
        rows = [replace(read_row(row), has_schema=row["name"] in with_schema) for row in answer[0]["rows"]]
        return tuple(sorted((row for row in rows if row.name != "_Server"), key=lambda row: row.name))
