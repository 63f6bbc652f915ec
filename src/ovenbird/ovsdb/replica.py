"""A live, typed replica of selected tables and columns (`monitor_cond_since`; ovsdb-server(7), 4.1.15).

The replica applies each server transaction atomically, so a reader that does not await sees a consistent state. While
disconnected, it keeps the last known content and `synced` is false. It never writes.
"""

import asyncio
import logging
import weakref
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from types import MappingProxyType, TracebackType
from typing import Any, Self

from ovenbird.ovsdb.changes import Changes, ChangeSet, Tables
from ovenbird.ovsdb.client import Client
from ovenbird.ovsdb.collector import BulkLoad
from ovenbird.ovsdb.connection import CallError
from ovenbird.ovsdb.deltas import Delta, differences, staged
from ovenbird.ovsdb.errors import DeadlineExceeded, NotConnected, OvsdbError
from ovenbird.ovsdb.framing import Converter
from ovenbird.ovsdb.rows import Layout, Row
from ovenbird.ovsdb.schema import ZERO_UUID, Schema
from ovenbird.ovsdb.session import Session
from ovenbird.ovsdb.signal import Signal
from ovenbird.ovsdb.transaction import Condition, encode_condition

log = logging.getLogger(__name__)

DUMP_S = 300.0
"""Time limit for the initial content. Probes detect a dead peer much sooner."""
_METHODS = ("monitor_cond_since", "monitor_cond", "monitor")


class Replica:
    """`async with Replica(client, {"Logical_Switch": ["name", "ports"], "NB_Global": None}) as replica`.

    None selects all columns. Tables and columns that the server's schema lacks are omitted; check with `has`. `where`
    limits a table to the rows that match ANY of its conditions, as the protocol specifies.
    """

    def __init__(
        self,
        client: Client,
        tables: Mapping[str, Sequence[str] | None],
        *,
        where: Mapping[str, Sequence[Condition]] | None = None,
    ) -> None:
        self._client = client
        self._wanted = {table: None if columns is None else tuple(columns) for table, columns in tables.items()}
        self._conditions = self._content_conditions = dict(where or {})
        """The conditions that are wanted, and those that the content reflects."""
        self._is_between_conditions = False
        """Whether a change of the conditions is unconfirmed, so that the content may reflect either."""
        self._conditions_changed = Signal()
        self._tables: Tables = {table: {} for table in tables}
        self._layouts: dict[str, Layout] = {}
        self._last_id = ZERO_UUID
        self._session: Session | None = None
        self._loaded = False
        self._load = BulkLoad()
        self._problem = ""
        self._subscribers: weakref.WeakSet[Changes] = weakref.WeakSet()
        self._changed = Signal()
        self._task: asyncio.Task[None] | None = None
        self.version = 0
        """Increases by one with each applied change set."""

    async def __aenter__(self) -> Self:
        self._task = asyncio.get_running_loop().create_task(self._run(), name=f"replica {self._client.database}")
        self._task.add_done_callback(lambda _task: self._changed.fire())
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
        for subscriber in list(self._subscribers):
            subscriber.close()

    # --- reading ---

    @property
    def synced(self) -> bool:
        """Whether the content is currently in sync with the server. False while disconnected or still loading."""
        return self._session is not None and not self._session.is_over

    @property
    def is_receiving(self) -> bool:
        """Whether a transaction has begun to arrive that the content does not have yet."""
        return self._load.is_running

    async def ready(self, *, timeout_s: float) -> None:
        """Wait for the initial content. Raises DeadlineExceeded with the reason."""
        await self.wait_until(lambda _replica: self._loaded, timeout_s=timeout_s)

    def table(self, name: str) -> Mapping[str, Row]:
        """Return a table's live rows by UUID, or none if the server lacks it. Raises KeyError if it is not selected."""
        return MappingProxyType(self._tables[name])

    def has(self, table: str, column: str | None = None) -> bool:
        """Whether this table or column exists on the server and is replicated. False before the initial content."""
        layout = self._layouts.get(table)
        return layout is not None and (column is None or column in layout.types)

    async def wait_until(self, predicate: Callable[[Replica], bool], *, timeout_s: float) -> None:
        """Wait until the predicate holds. It is evaluated now and after each change. Raises DeadlineExceeded."""
        try:
            async with asyncio.timeout(timeout_s):
                while not predicate(self):
                    self._check_alive()
                    await self._changed.wait()
        except TimeoutError as error:
            why = self._problem or ("" if self._client.connected else f": {self._client.state.reason}")
            raise DeadlineExceeded(
                f"replica of {self._client.database}: condition not met within {timeout_s:g} s{why}"
            ) from error

    def _check_alive(self) -> None:
        """Raise if the replication task has ended, so that waiters do not hang."""
        if self._task is not None and self._task.done():
            if not self._task.cancelled():
                self._task.result()
            raise NotConnected(f"the replica of {self._client.database} was closed")

    def changes(self) -> AsyncIterator[ChangeSet]:
        """Subscribe to changes. The first item is the full content, and each further item is a difference.

        A slow subscriber gets changes merged, so memory is bounded by the number of rows.
        """
        subscriber = Changes(self._tables)
        self._subscribers.add(subscriber)
        if self._loaded:
            subscriber.start_with(self._tables)
        return subscriber

    def set_where(self, where: Mapping[str, Sequence[Condition]]) -> None:
        """Replace the conditions (`monitor_cond_change`). Subscribers see the rows that this adds and removes."""
        if where != self._conditions:
            self._conditions = dict(where)
            self._conditions_changed.fire()

    @property
    def where(self) -> Mapping[str, Sequence[Condition]] | None:
        """The conditions that the content reflects, which lag behind `set_where`. None while it is being loaded."""
        return self._content_conditions if self._loaded and not self._is_between_conditions else None

    # --- following the server ---

    async def _run(self) -> None:
        session: Session | None = None
        while True:
            session = await self._client.session_after(session)
            try:
                while not session.is_over:
                    await self._follow(session)
            except OvsdbError as error:
                self._problem = f": {error}"
                log.warning("replica of %s: %s", self._client.database, error)
                session.end(f"cannot replicate: {error}")
            finally:
                self._session = None
            self._changed.fire()

    async def _follow(self, session: Session) -> None:
        layouts = self._choose_layouts(session.schema)
        if {t: v.types for t, v in layouts.items()} != {t: v.types for t, v in self._layouts.items()}:
            self._last_id = ZERO_UUID  # the columns changed, so a delta would not apply to our content
        if self._is_between_conditions or self._conditions != self._content_conditions:
            self._last_id = ZERO_UUID
        key = f"replica-{id(self):x}"
        monitor = _SessionMonitor(self, session, layouts)
        session.connection.subscribe(key, monitor.on_update, monitor.converter_for)
        try:
            await self._monitor(session, key, layouts, monitor)
            await self._follow_conditions(session, key, layouts, monitor)
        finally:
            monitor.load.end()
            session.connection.unsubscribe(key)
            if not session.is_over:
                await self._cancel_monitor(session, key)

    async def _follow_conditions(
        self, session: Session, key: str, layouts: dict[str, Layout], monitor: _SessionMonitor
    ) -> None:
        """Send each change of the conditions, until the session ends or they need a monitor with more columns."""

        def on_end(_ended: object) -> None:
            self._conditions_changed.fire()

        session.ended.add_done_callback(on_end)
        try:
            while not session.ended.done():
                if self._conditions == monitor.conditions:
                    await self._conditions_changed.wait()
                    continue
                self._is_between_conditions = True
                if any(self._other_columns(table, (*each.columns, *each.hidden)) for table, each in layouts.items()):
                    return
                monitor.conditions = self._conditions
                request = {table: [{"where": self._where(session.schema, table) or [True]}] for table in layouts}
                await session.connection.call("monitor_cond_change", [key, key, request], timeout_s=DUMP_S)
                # The server sends the rows before its reply. Its history may be older than the new conditions.
                self._content_conditions, self._last_id = monitor.conditions, ZERO_UUID
                self._is_between_conditions = False
                self._changed.fire()
        finally:
            session.ended.remove_done_callback(on_end)

    async def _monitor(self, session: Session, key: str, layouts: dict[str, Layout], monitor: _SessionMonitor) -> None:
        request = {table: [self._request(session.schema, layout)] for table, layout in layouts.items()}
        for method in _METHODS:
            monitor.method = method
            params: list[Any] = [self._client.database, key, request]
            if method == "monitor_cond_since":
                params.append(self._last_id)
            elif method == "monitor" and self._conditions:
                raise OvsdbError("the server does not support conditional monitoring")
            try:
                await session.connection.call(
                    method,
                    params,
                    timeout_s=DUMP_S,
                    on_reply=monitor.on_reply,
                    converter_for=monitor.converter_for,
                )
            except CallError as error:
                if error.tag != "unknown method" or method == _METHODS[-1]:
                    raise
            else:
                return

    async def _cancel_monitor(self, session: Session, key: str) -> None:
        try:
            await session.connection.call("monitor_cancel", [key], timeout_s=5.0)
        except OvsdbError as error:
            log.debug("monitor_cancel: %s", error)

    def _choose_layouts(self, schema: Schema) -> dict[str, Layout]:
        layouts = {}
        for name, wanted in self._wanted.items():
            table = schema.tables.get(name)
            if table is not None:
                columns = tuple(table.columns) if wanted is None else tuple(c for c in wanted if c in table.columns)
                layouts[name] = Layout(table, columns, self._other_columns(name, columns))
        return layouts

    def _other_columns(self, table: str, columns: Sequence[str]) -> tuple[str, ...]:
        """Return the other columns that a table's conditions name, which must be monitored too.

        ovsdb-server shares one set of pending changes among all monitors of the same columns. If a condition adds a
        column to such a monitor, the server reads beyond the end of the next changed row, and may crash.
        """
        return tuple(sorted({condition[0] for condition in self._conditions.get(table, ())}.difference(columns)))

    def _request(self, schema: Schema, layout: Layout) -> dict[str, Any]:
        request: dict[str, Any] = {"columns": [*layout.columns, *layout.hidden]}
        if where := self._where(schema, layout.table):
            request["where"] = where
        return request

    def _where(self, schema: Schema, table: str) -> list[Any]:
        return [encode_condition(schema.table(table), condition) for condition in self._conditions.get(table, ())]

    # --- applying changes; these methods never await ---

    def _adopt(self, session: Session, layouts: dict[str, Layout], last_id: str) -> None:
        self._session, self._layouts, self._last_id, self._problem = session, layouts, last_id, ""

    def _commit(self, delta: Delta, *, resync: bool) -> None:
        first, self._loaded = not self._loaded, True
        undo = delta.apply(self._tables)
        self.version += 1
        for subscriber in list(self._subscribers):
            if first:
                subscriber.start_with(self._tables)
            else:
                subscriber.record(undo, resync=resync)
        self._changed.fire()


class _SessionMonitor:
    """Handles the replica's monitor on one session."""

    def __init__(self, replica: Replica, session: Session, layouts: dict[str, Layout]) -> None:
        self._replica, self._session, self._layouts = replica, session, layouts
        self.load = replica._load
        self.method = ""
        self.conditions = replica._conditions
        """The conditions that were last sent to the server."""

    def converter_for(self, table: str) -> Converter | None:
        """Return the function that converts a table's new rows while the message is still being read."""
        layout = self._layouts.get(table)
        if layout is None or self.method == "monitor":
            return None
        self.load.begin()
        return layout.convert

    async def on_reply(self, result: Any) -> None:
        """Apply the initial content, or the changes since `last_id`."""
        replica = self._replica
        found, last_id, tables = result if self.method == "monitor_cond_since" else (False, ZERO_UUID, result)
        self.load.begin()
        delta = await staged(self._layouts, {} if not found else replica._tables, tables)
        rows = sum(len(changed) for changed in delta.rows.values())
        if not found:
            delta = await differences(replica._tables, delta)
        replica._adopt(self._session, self._layouts, last_id)
        replica._content_conditions, replica._is_between_conditions = self.conditions, False
        replica._commit(delta, resync=not found)
        self.load.end(rows)

    async def on_update(self, method: str, params: list[Any]) -> None:
        """Apply one transaction of the server."""
        if method == "monitor_canceled":
            self._session.end("the server canceled the replica's monitor")
            return
        replica = self._replica
        delta = await staged(self._layouts, replica._tables, params[-1])
        if method == "update3":
            replica._last_id = params[1]
        replica._commit(delta, resync=False)
        self.load.end(sum(len(changed) for changed in delta.rows.values()))
