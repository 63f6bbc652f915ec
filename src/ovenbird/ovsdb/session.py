"""A session with one accepted server: the handshake, and the monitoring of the server's status while it is in use.

The client uses one session between two reconnects. A session ends when one of its connections ends, when the server no
longer meets the requirements (leader, connected, same schema), or when the database is removed. Its connections may
stay open a little longer, so that outstanding requests still get their replies.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any

from ovenbird.ovsdb.connection import CallError, Connection
from ovenbird.ovsdb.errors import NotConnected, NotLeader, OvsdbError, reading
from ovenbird.ovsdb.remotes import Remote, Tls
from ovenbird.ovsdb.schema import Schema, parse_schema
from ovenbird.ovsdb.server import SERVER_COLUMNS, ServerDatabase, read_row
from ovenbird.ovsdb.signal import Signal

log = logging.getLogger(__name__)

_SERVER_MONITOR = "_Server"
_SCHEMA_MONITOR = "schema"
Judge = Callable[[ServerDatabase], None]
PATIENCE_S = 4.0
"""How often to check that a server still responds while waiting for it to become usable, usually as the leader."""


class Session:
    """A connection to a server that passed the client's checks, with that server's schema."""

    def __init__(self, connection: Connection, database: str, judge: Judge, *, bulk: Connection | None = None) -> None:
        self.connection = connection
        self.bulk = bulk
        """A second connection without monitors, on which a large transaction's reply arrives before its update."""
        self.database = database
        self.schema: Schema = Schema(database, "", {})
        self.server = ServerDatabase(database, "standalone", True, True, None, None, None, True)
        self.ended: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        """Resolves to the reason why the session ended."""
        for each in self.connections:
            each.closed.add_done_callback(lambda closed: self.end(closed.result()))
        self.polls_index = False
        """Whether `server.index` changes only by `ping`, so that the server need not announce each commit."""
        self._judge = judge
        self._accepted = False
        self._updated = Signal()

    @classmethod
    async def open(  # noqa: PLR0913
        cls,
        remote: Remote,
        tls: Tls | None,
        database: str,
        judge: Judge,
        *,
        probe_interval_ms: int,
        timeout_s: float,
        with_bulk: bool = False,
        polls_index: bool = False,
        on_wait: Callable[[str], None] = lambda _: None,
    ) -> Session:
        """Connect to a server and check it. Raises OvsdbError or OSError with the reason if it is not usable.

        `timeout_s` applies to each step, so that a slow server does not have to repeat the finished ones. `on_wait` is
        called with the reason while the session waits for a server that may become usable.
        """
        opened: list[Connection] = []
        try:
            connect = partial(Connection.open, remote, tls, probe_interval_ms=probe_interval_ms, timeout_s=timeout_s)
            # A server serves its clients in connection order. Opening the bulk connection first makes its replies
            # go out before the updates on the main connection.
            if with_bulk:
                opened.append(await connect())
                await cls(opened[0], database, judge)._await_usable(timeout_s, on_wait)
            opened.append(await connect())
            session = cls(opened[-1], database, judge, bulk=opened[0] if with_bulk else None)
            session.polls_index = polls_index
            await session._handshake(timeout_s, on_wait)
        except BaseException:
            for connection in opened:
                connection.drop("refused")  # drop all first, so that a cancellation below leaks none
            for connection in opened:
                await connection.close("refused")
            raise
        return session

    @property
    def is_over(self) -> bool:
        """Whether the session has ended."""
        return self.ended.done() or self.connection.closed.done() or (self.bulk is not None and self.bulk.closed.done())

    @property
    def why_over(self) -> str | None:
        """Why the session has ended. Available as soon as a connection ends, even before `ended` resolves."""
        ends = (self.ended, *(connection.closed for connection in self.connections))
        return next((end.result() for end in ends if end.done()), None)

    @property
    def connections(self) -> tuple[Connection, ...]:
        """The session's connections; when one of them ends, so does it."""
        return (self.connection, self.bulk) if self.bulk else (self.connection,)

    def abort(self, reason: str) -> None:
        """End the connections immediately. Outstanding requests fail with an unknown outcome."""
        for connection in self.connections:
            connection.abort(reason)

    def end(self, reason: str) -> None:
        """End the session. The client then opens another."""
        if not self.ended.done():
            self.ended.set_result(reason)
            self._updated.fire()

    async def ping(self, timeout_s: float) -> None:
        """Do one round trip, which reads the log index if that is polled. Raises OvsdbError."""
        if not self.polls_index:
            await self.connection.call("echo", [], timeout_s=timeout_s)
            return
        select = {"op": "select", "table": "Database", "where": [["name", "==", self.database]], "columns": ["index"]}
        answer = await self.connection.call("transact", ["_Server", select], timeout_s=timeout_s)
        with reading("the server's log index"):
            for row in answer[0]["rows"]:
                self._update_server(row)

    async def _await_usable(self, timeout_s: float, on_wait: Callable[[str], None]) -> None:
        """Wait for the server, and leave no monitor. Only one server is chosen, so the others need one connection."""
        await self._be_change_aware(timeout_s)
        await self._watch_server(timeout_s)
        await self._accept(timeout_s, on_wait)
        with suppress(CallError):  # a server without `_Server`
            await self.connection.call("monitor_cancel", [_SERVER_MONITOR], timeout_s=timeout_s)
        self.connection.unsubscribe(_SERVER_MONITOR)

    async def _handshake(self, timeout_s: float, on_wait: Callable[[str], None]) -> None:
        await self._be_change_aware(timeout_s)
        await self._watch_server(timeout_s)
        if self.polls_index:
            await self.ping(timeout_s)
        await self._accept(timeout_s, on_wait)
        try:
            data = await self.connection.call("get_schema", [self.database], timeout_s=timeout_s)
        except CallError as error:
            raise NotConnected(f"does not serve database {self.database} ({error.tag})") from error
        self.schema = parse_schema(data)
        await self._watch_schema(timeout_s)

    async def _accept(self, timeout_s: float, on_wait: Callable[[str], None]) -> None:
        """Wait until the server passes the checks. A follower may be about to become the leader."""
        while not self.ended.done():
            try:
                self._judge(self.server)
                self._accepted = True
                return
            except (NotLeader, NotConnected) as reason:
                on_wait(reason.details)
            try:
                async with asyncio.timeout(PATIENCE_S):
                    await self._updated.wait()
            except TimeoutError:
                await self.ping(timeout_s)
        raise NotConnected(self.ended.result())

    async def _watch_schema(self, timeout_s: float) -> None:
        """Open a monitor that matches no rows. A schema conversion cancels it, which `_Server` does not always show."""
        table = next(iter(self.schema.tables), None)
        if table is None:
            return
        self.connection.subscribe(_SCHEMA_MONITOR, self._on_schema_change)
        request = {table: [{"columns": [], "where": [False]}]}
        try:
            await self.connection.call("monitor_cond", [self.database, _SCHEMA_MONITOR, request], timeout_s=timeout_s)
        except CallError as error:  # such an old server disconnects us on a conversion anyway
            log.debug("%s has no monitor_cond: %s", self.connection.remote.text, error)

    async def _on_schema_change(self, method: str, _params: list[Any]) -> None:
        if method == "monitor_canceled":
            self.end("the database was converted or removed")

    async def _be_change_aware(self, timeout_s: float) -> None:
        """Ask to stay connected when databases are added, removed or converted. The `_Server` monitor reports that."""
        try:
            await self.connection.call("set_db_change_aware", [True], timeout_s=timeout_s)
        except CallError as error:
            log.debug("%s has no set_db_change_aware: %s", self.connection.remote.text, error)

    async def _watch_server(self, timeout_s: float) -> None:
        connection = self.connection
        connection.subscribe(_SERVER_MONITOR, self._on_notification)
        columns = [each for each in SERVER_COLUMNS if each != "index" or not self.polls_index]
        request = {"Database": [{"columns": columns}]}
        try:
            await connection.call(
                "monitor_cond",
                ["_Server", _SERVER_MONITOR, request],
                timeout_s=timeout_s,
                on_reply=self._on_first_rows,
            )
        except CallError as error:  # before OVS 2.9: no `_Server`, and every database is standalone
            log.debug("%s has no _Server database: %s", connection.remote.text, error)
            return
        if self.server.row_uuid is None:
            raise NotConnected(f"does not serve database {self.database}")

    async def _on_first_rows(self, tables: Any) -> None:
        for uuid, change in tables.get("Database", {}).items():
            wire = change["initial"]
            if wire.get("name") == self.database:
                self.server = read_row({**wire, "_uuid": uuid})

    async def _on_notification(self, method: str, params: list[Any]) -> None:
        if method == "monitor_canceled":
            self.end("the server canceled its own monitor")
            return
        change = params[1].get("Database", {}).get(self.server.row_uuid)
        if change is None:
            return
        wire = change.get("modify")
        if wire is None:
            self.end(f"database {self.database} was removed")
            return
        self._update_server(wire)

    def _update_server(self, wire: Mapping[str, Any]) -> None:
        self.server = read_row(wire, self.server)
        self._updated.fire()
        if not self._accepted:
            return
        try:
            self._judge(self.server)
        except OvsdbError as reason:
            self.end(reason.details)
