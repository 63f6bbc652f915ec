"""An incrementally updated `NbView`. The NB monitor feeds it row changes, and `diff` queries it.

The index keeps references to the columns that it is given and never copies or modifies them. Apply all changes of a
transaction before querying it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import TypeVar

from ovenbird.model.objects.kinds import Key
from ovenbird.plan.northbound.view import (
    CHILD_SETS,
    LISTS,
    MEMBER_SETS,
    NAME_SPACES,
    REFERENCES,
    TABLES,
    ActualRow,
    Holder,
)
from ovenbird.plan.objects.rows import Columns

K = TypeVar("K")
V = TypeVar("V")

_NONE: frozenset[str] = frozenset()


class NbIndex:
    """Indexes all NB rows in the tables that Ovenbird uses, including foreign rows, for the queries of `NbView`."""

    def __init__(self) -> None:
        self._rows: dict[str, dict[str, ActualRow]] = {table: {} for table in TABLES}
        self._owned: dict[Key, dict[str, ActualRow]] = {}
        self._holders: dict[str, tuple[Holder, ...]] = {}
        self._lists: dict[str, tuple[Holder, ...]] = {}
        self._referrers: dict[str, set[Holder]] = {}
        self._names: dict[tuple[str, str], tuple[ActualRow, ...]] = {}
        self.version = 0
        """Incremented for each row change."""

    def apply(self, table: str, uuid: str, new: Columns | None) -> frozenset[Key]:
        """Apply the new state of one row (None if deleted), and return the objects to reconcile.

        These are the objects whose rows may now differ from the desired rows: the row's old and new owner, and the
        owners of rows that were added to or removed from its sets.
        """
        rows = self._rows.get(table)
        if rows is None:
            return frozenset()
        self.version += 1
        before = rows.pop(uuid, None)
        after = ActualRow(table, uuid, new) if new is not None else None
        touched = {row.owner for row in (before, after) if row}
        if before:
            self._forget(before)
        if after:
            rows[uuid] = after
            self._remember(after)
        for sets, index in ((CHILD_SETS, self._holders), (LISTS, self._lists)):
            for column, child_table in sets.get(table, {}).items():
                was, now = _members(before, column), _members(after, column)
                children = (self._rows[child_table].get(child) for child in was ^ now)
                _update_holders(index, Holder(table, uuid, column), was - now, now - was)
                touched.update(child.owner for child in children if child)
        return frozenset(owner for owner in touched if owner)

    def _remember(self, row: ActualRow) -> None:
        if owner := row.owner:
            self._owned.setdefault(owner, {})[row.uuid] = row
        if space := NAME_SPACES.get(row.table):
            name = (space, row.columns.get("name", ""))
            self._names[name] = (*self._names.get(name, ()), row)
        for target, column in _targets(row):
            self._referrers.setdefault(target, set()).add(Holder(row.table, row.uuid, column))

    def _forget(self, row: ActualRow) -> None:
        if (owner := row.owner) and (owned := self._owned.get(owner)):
            owned.pop(row.uuid, None)
            if not owned:
                del self._owned[owner]
        if space := NAME_SPACES.get(row.table):
            _drop(self._names, (space, row.columns.get("name", "")), row)
        for target, column in _targets(row):
            if referrers := self._referrers.get(target):
                referrers.discard(Holder(row.table, row.uuid, column))
                if not referrers:
                    del self._referrers[target]

    def row(self, table: str, uuid: str) -> ActualRow | None:
        """Return the row, or None."""
        return self._rows[table].get(uuid)

    def rows(self, table: str) -> Mapping[str, ActualRow]:
        """Return all rows of a table by UUID."""
        return self._rows[table]

    def rows_of(self, owner: Key) -> Iterable[ActualRow]:
        """Return the rows that are tagged as owned by an object."""
        return self._owned.get(owner, {}).values()

    def owners(self) -> Iterable[Key]:
        """Return every object that some row is tagged with."""
        return self._owned.keys()

    def holders(self, uuid: str) -> Iterable[Holder]:
        """Return the rows whose child set contains this row."""
        return self._holders.get(uuid, ())

    def lists(self, uuid: str) -> Iterable[Holder]:
        """Return the rows that list this row."""
        return self._lists.get(uuid, ())

    def referrers(self, uuid: str) -> Iterable[Holder]:
        """Return the rows that refer to this row."""
        return self._referrers.get(uuid, ())

    def named(self, table: str, name: str) -> Iterable[ActualRow]:
        """Return the rows with this name in the table's namespace."""
        return self._names.get((NAME_SPACES[table], name), ())


def _targets(row: ActualRow) -> Iterator[tuple[str, str]]:
    """Yield the UUID and column of each reference in a row."""
    for column in REFERENCES.get(row.table, ()):
        if target := row.columns.get(column):
            yield target, column
    for column in MEMBER_SETS.get(row.table, ()):
        for target in _members(row, column):
            yield target, column


def _members(row: ActualRow | None, column: str) -> frozenset[str]:
    if row is None:
        return _NONE
    members: frozenset[str] = row.columns.get(column, _NONE)
    return members


def _update_holders(
    index: dict[str, tuple[Holder, ...]], holder: Holder, removed: Iterable[str], added: Iterable[str]
) -> None:
    for child in removed:
        _drop(index, child, holder)
    for child in added:
        index[child] = (*index.get(child, ()), holder)


def _drop(index: dict[K, tuple[V, ...]], key: K, value: V) -> None:
    """Remove one value of a key. Nearly every key has exactly one value, so tuples are cheaper than sets."""
    left = tuple(other for other in index.get(key, ()) if other is not value and other != value)
    if left:
        index[key] = left
    else:
        index.pop(key, None)
