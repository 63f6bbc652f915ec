"""Watches one database member from inside its host: its role, its term and selected rows.

The member is queried through its local Unix sockets, so a partition does not hide it. A member that does not respond is
`unknown`, not down. A monitor on `_Server` signals role changes immediately, and `cluster/status` provides the term.
This observer must not write, or wait without a timeout.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.reports.raft_status import RaftStatus, parse_raft_status
from ovenbird.ovsdb import CallError, ConnectionLost, OvsdbError, UnixctlError, parse_remote, unixctl
from ovenbird.ovsdb.connection import Connection
from ovenbird.plan.pacemaker.record import read_term
from ovenbird.process.atomic_file import read_or_empty
from ovenbird.process.waiting import wait_event


async def member_status(control: str, database: Database, *, timeout_s: float) -> RaftStatus:
    """Query a member of either database mode through its control socket. Raises as `unixctl` does."""
    try:
        return parse_raft_status(await unixctl(control, "cluster/status", database.value, timeout_s=timeout_s))
    except UnixctlError:  # unknown command, so this is not a Raft database
        sync_status = await unixctl(control, "ovsdb-server/sync-status", timeout_s=timeout_s)
    # A promoted standby stops replicating, starts its term, and only then accepts clients.
    remotes = (await unixctl(control, "ovsdb-server/list-remotes", timeout_s=timeout_s)).split()
    listens = any(remote.startswith(("ptcp:", "pssl:")) for remote in remotes)
    layout = Layout(Path(control.removesuffix(f"{Layout().database_run(database)}.ctl")))
    term = read_term(read_or_empty(layout.term_file))
    return RaftStatus(
        role="leader" if "state: active" in sync_status and listens else "follower",
        term=term.number,
    )


QUERY_TIMEOUT_S = 1.0
CONNECTION_TIMEOUT_S = 5.0
"""Generous, because members are often busy in a lab with few CPUs, and dropping one would leave it unobserved."""
POLL_S = 1.0
RETRY_S = 0.3
PROBE_MS = 5000
UNKNOWN = "unknown"
SEEN, OFF = "seen", "off"
"""Visibility values besides `UNKNOWN`: the member's rows are being monitored, or its server is not running."""
SERVER_COLUMNS = ("name", "leader", "connected", "cid", "sid")

Rows = dict[str, dict[str, dict[str, Any]]]
"""Table -> row UUID -> columns in wire format."""


@dataclass(frozen=True, slots=True)
class MemberRole:
    """A member's role, term and identity."""

    role: str
    """leader, follower, candidate or unknown."""
    term: int = 0
    """0 if the query failed."""
    sid: str = ""
    cid: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberEndpoint:
    """A member and its socket addresses. Both callables may raise `OvenbirdError` while the host is off."""

    database: Database
    node: str
    remote: Callable[[], str]
    """OVSDB remote, e.g. `unix:/run/ovn/ovnnb_db.sock`."""
    control: Callable[[], str]
    """Path of the control socket."""

    @property
    def name(self) -> str:
        """The member's name in events."""
        return f"{self.database.short}@{self.node}"


class MemberWatch:
    """Watches one member. Call `run` and cancel it when done."""

    def __init__(
        self,
        place: MemberEndpoint,
        *,
        tables: dict[str, tuple[str, ...]],
        on_role: Callable[[MemberWatch], None],
        on_rows: Callable[[MemberWatch, bool], None],
        on_lost: Callable[[MemberWatch], None],
        on_visibility: Callable[[MemberWatch], None],
    ) -> None:
        """`on_rows(self, first)` is called after each change of `rows`. `first` is true right after connecting."""
        self.place = place
        self.member_role = MemberRole(UNKNOWN)
        self.visibility = UNKNOWN
        self.rows: Rows = {}
        self._tables = tables
        self._on_role = on_role
        self._on_rows = on_rows
        self._on_lost = on_lost
        self._on_visibility = on_visibility
        self._refresh = asyncio.Event()

    async def run(self) -> None:
        """Watch until cancelled."""
        poller = asyncio.create_task(self._poll_role())
        try:
            while True:
                try:
                    await self._follow()
                except ConnectionRefusedError, FileNotFoundError, OvenbirdError:
                    self._set_visibility(OFF)
                except OvsdbError, OSError:
                    self._set_visibility(UNKNOWN)
                self._refresh.set()
                await asyncio.sleep(RETRY_S)
        finally:
            poller.cancel()
            await asyncio.gather(poller, return_exceptions=True)

    def _set_visibility(self, visibility: str) -> None:
        if visibility != self.visibility:
            self.visibility = visibility
            self._on_visibility(self)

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
            role = await self._query_role()
            if role != self.member_role:
                self.member_role = role
                self._on_role(self)
            if await wait_event(self._refresh, POLL_S):
                self._refresh.clear()

    async def _query_role(self) -> MemberRole:
        try:
            status = await member_status(self.place.control(), self.place.database, timeout_s=QUERY_TIMEOUT_S)
        except OvsdbError, OvenbirdError, OSError:
            return MemberRole(UNKNOWN)
        return MemberRole(status.role or UNKNOWN, status.term, status.sid, status.cid)
