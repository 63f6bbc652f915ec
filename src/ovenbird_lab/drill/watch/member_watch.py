"""Watches one member of a RAFT database from inside its host: its role and term, and what it shows of the data.

The member is asked through its own unix sockets, so that a partition hides nothing; one that does not answer is
`unknown`, not down. `_Server` tells at once that a role changed, `cluster/status` which term it is. This is an
observer: it must never write, nor wait without a deadline.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError
from ovenbird.ovsdb import CallError, ConnectionLost, OvsdbError, parse_remote
from ovenbird.ovsdb.connection import Connection
from ovenbird_lab.drill.watch.active_backup_member import member_status

QUERY_TIMEOUT_S = 1.0
CONNECTION_TIMEOUT_S = 5.0
"""A member that is only busy, as all are when a lab has few processors, is not given up sooner: nobody would see it."""
POLL_S = 1.0
RETRY_S = 0.3
PROBE_MS = 5000
UNKNOWN = "unknown"
SEEN, OFF = "seen", "off"
"""What an observer has of a member besides `UNKNOWN`: its rows, or the knowledge that nobody serves them."""
SERVER_COLUMNS = ("name", "leader", "connected", "cid", "sid")

Rows = dict[str, dict[str, dict[str, Any]]]
"""table -> row UUID -> columns in wire form."""


@dataclass(frozen=True, slots=True)
class MemberRole:
    """What a member is."""

    role: str
    """leader, follower, candidate or unknown."""
    term: int = 0
    """0: could not be asked."""
    sid: str = ""
    cid: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberEndpoint:
    """A member and how it is reached; both calls may raise `OvenbirdError` while its host is off."""

    database: Database
    node: str
    remote: Callable[[], str]
    """OVSDB remote, e.g. `unix:/run/ovn/ovnnb_db.sock`."""
    control: Callable[[], str]
    """Path of the control socket."""

    @property
    def name(self) -> str:
        """Name in events."""
        return f"{self.database.short}@{self.node}"


class MemberWatch:
    """One member. `run` until cancelled."""

    def __init__(
        self,
        place: MemberEndpoint,
        *,
        tables: dict[str, tuple[str, ...]],
        on_standing: Callable[[MemberWatch], None],
        on_rows: Callable[[MemberWatch, bool], None],
        on_lost: Callable[[MemberWatch], None],
        on_sight: Callable[[MemberWatch], None],
    ) -> None:
        """`on_rows(self, first)` is called after each change of `rows`; `first`: after a (re)connect."""
        self.place = place
        self.member_role = MemberRole(UNKNOWN)
        self.visibility = UNKNOWN
        self.rows: Rows = {}
        self._tables = tables
        self._on_standing = on_standing
        self._on_rows = on_rows
        self._on_lost = on_lost
        self._on_sight = on_sight
        self._refresh = asyncio.Event()

    async def run(self) -> None:
        """Watch for ever."""
        asker = asyncio.create_task(self._poll_role())
        try:
            while True:
                try:
                    await self._follow()
                except (ConnectionRefusedError, FileNotFoundError, OvenbirdError):
                    self._set_visibility(OFF)
                except (OvsdbError, OSError):
                    self._set_visibility(UNKNOWN)
                self._refresh.set()
                await asyncio.sleep(RETRY_S)
        finally:
            asker.cancel()
            await asyncio.gather(asker, return_exceptions=True)

    def _set_visibility(self, sight: str) -> None:
        if sight != self.visibility:
            self.visibility = sight
            self._on_sight(self)

    async def _follow(self) -> None:
        remote = parse_remote(self.place.remote())
        connection = await Connection.open(remote, None, probe_interval_ms=PROBE_MS, timeout_s=CONNECTION_TIMEOUT_S)
        try:
            await self._monitor(connection, "_Server", {"Database": SERVER_COLUMNS}, self._server_changed)
            if self._tables:
                self.rows = {}
                await self._monitor(connection, self.place.database.value, self._tables, self._data_changed)
            self._set_visibility(SEEN)
            raise ConnectionLost(await connection.closed)
        finally:
            self._on_lost(self)
            await connection.close()

    async def _monitor(
        self,
        connection: Connection,
        database: str,
        tables: dict[str, tuple[str, ...]],
        take: Callable[[dict[str, Any], bool], None],
    ) -> None:
        async def on_update(_method: str, params: list[Any]) -> None:
            take(params[1], False)

        async def on_reply(initial: Any) -> None:
            take(initial, True)

        connection.subscribe(database, on_update)
        wanted = {table: {"columns": list(columns)} for table, columns in tables.items()}
        try:
            await connection.call(
                "monitor", [database, database, wanted], timeout_s=CONNECTION_TIMEOUT_S, on_reply=on_reply
            )
        except CallError as error:  # a member that is still joining does not serve its database yet
            raise ConnectionLost(str(error)) from error

    def _server_changed(self, _update: dict[str, Any], _first: bool) -> None:
        self._refresh.set()

    def _data_changed(self, update: dict[str, Any], first: bool) -> None:
        for table, rows in update.items():
            there = self.rows.setdefault(table, {})
            for uuid, change in rows.items():
                if "new" in change:
                    there[uuid] = change["new"]
                else:
                    there.pop(uuid, None)
        self._on_rows(self, first)

    async def _poll_role(self) -> None:
        while True:
            standing = await self._query_role()
            if standing != self.member_role:
                self.member_role = standing
                self._on_standing(self)
            try:
                async with asyncio.timeout(POLL_S):
                    await self._refresh.wait()
            except TimeoutError:
                continue
            self._refresh.clear()

    async def _query_role(self) -> MemberRole:
        try:
            status = await member_status(self.place.control(), self.place.database, timeout_s=QUERY_TIMEOUT_S)
        except (OvsdbError, OvenbirdError, OSError):
            return MemberRole(UNKNOWN)
        return MemberRole(status.role or UNKNOWN, status.term, status.sid, status.cid)
