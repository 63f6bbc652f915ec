"""Per-subscriber change tracking for a replica. It is exact, and its memory is bounded for slow subscribers.

For each changed row, a subscriber stores only the version that it last saw. The difference is computed when the
subscriber reads, so a slow one gets several change sets merged, and a row that changed and changed back is omitted. The
replica calls this module without awaiting in between, so every change set contains only complete transactions.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import NamedTuple, Self

from ovenbird.ovsdb.rows import Row
from ovenbird.ovsdb.signal import Signal

Tables = dict[str, dict[str, Row]]
Undo = Mapping[str, Mapping[str, Row | None]]
"""The previous row by table and UUID, or None if it did not exist."""


class Change(NamedTuple):
    """One changed row. `old` is None for a new row, and `new` is None for a deleted one."""

    table: str
    uuid: str
    old: Row | None
    new: Row | None


@dataclass(frozen=True, slots=True)
class ChangeSet:
    """All rows that changed since the subscriber's previous change set, as of a transaction boundary."""

    rows: tuple[Change, ...]
    initial: bool = False
    """True for the subscriber's first change set, which is the full content."""
    resync: bool = False
    """True if the server could not send only the missed changes. `rows` is then the locally computed difference."""


class Changes:
    """One subscriber's stream: `async for change_set in replica.changes()`. Dropping it unsubscribes."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        self._seen: dict[str, dict[str, Row | None]] = {}
        self._initial = True
        self._resync = False
        self._dirty = False
        self._closed = False
        self._wake = Signal()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> ChangeSet:
        while True:
            if self._dirty:
                change_set = self._take()
                if change_set.rows or change_set.initial:
                    return change_set
            elif self._closed:
                raise StopAsyncIteration
            else:
                await self._wake.wait()

    def record(self, undo: Undo, *, resync: bool) -> None:
        """Record rows that have just been replaced."""
        for table, rows in undo.items():
            seen = self._seen.setdefault(table, {})
            for uuid, old in rows.items():
                seen.setdefault(uuid, old)
        self._resync = self._resync or resync
        self._dirty = True
        self._wake.fire()

    def start_with(self, present: Iterable[str]) -> None:
        """Report the full current content first."""
        self.record({table: dict.fromkeys(self._tables[table]) for table in present}, resync=False)

    def close(self) -> None:
        """End the stream after the pending changes."""
        self._closed = True
        self._wake.fire()

    def _take(self) -> ChangeSet:
        seen, self._seen = self._seen, {}
        initial, self._initial = self._initial, False
        resync, self._resync = self._resync, False
        self._dirty = False
        rows = [
            Change(table, uuid, old, new)
            for table, olds in seen.items()
            for uuid, old in olds.items()
            if (new := self._tables[table].get(uuid)) is not old and new != old
        ]
        return ChangeSet(tuple(rows), initial=initial, resync=resync and not initial)
