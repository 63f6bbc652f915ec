"""Turns a monitor update into one atomic change of a replica's tables.

Decoding happens first, in slices with the event loop running in between. Applying is one short step. Only the
connection's reader calls this module, one message at a time, so the tables do not change while a delta is staged.
"""

import asyncio
from collections.abc import Mapping
from typing import Any, cast

from ovenbird.ovsdb.changes import Tables
from ovenbird.ovsdb.rows import Layout, Row

SLICE_ROWS = 2000
"""Rows processed before yielding to the event loop: about 10 ms."""


class Delta:
    """The new row by table and UUID, or None for a deleted row."""

    __slots__ = ("rows",)

    def __init__(self) -> None:
        self.rows: dict[str, dict[str, Row | None]] = {}

    def apply(self, tables: Tables) -> dict[str, dict[str, Row | None]]:
        """Write the rows into the tables and return the previous rows."""
        undo: dict[str, dict[str, Row | None]] = {}
        for table, changes in self.rows.items():
            rows = tables[table]
            undo[table] = {uuid: rows.get(uuid) for uuid in changes} if rows else dict.fromkeys(changes)
            gone = [uuid for uuid, new in changes.items() if new is None]
            rows.update(cast("dict[str, Row]", changes))  # in one call, because the initial content has many thousands
            for uuid in gone:
                del rows[uuid]
        return undo


async def staged(layouts: Mapping[str, Layout], tables: Mapping[str, Mapping[str, Row]], wire: Any) -> Delta:
    """Decode the `<table-updates>` of any monitor version against the current rows. Consumes `wire`.

    Rows in `wire` may already have been converted while the message was read.
    """
    delta = Delta()
    handled = 0
    for table, changes in wire.items():
        layout, present = layouts[table], tables.get(table, {})
        if set(map(type, changes.values())) <= {Row}:
            delta.rows[table] = changes
            continue
        rows = delta.rows[table] = {}
        for uuid, change in changes.items():
            rows[uuid] = change if type(change) is Row else _row_after(layout, present.get(uuid), uuid, change)
            handled += 1
            if handled % SLICE_ROWS == 0:
                await asyncio.sleep(0)
    return delta


def _row_after(layout: Layout, old: Row | None, uuid: str, change: Mapping[str, Any]) -> Row | None:
    if "initial" in change:
        return layout.row(uuid, change["initial"])
    if "insert" in change:
        return layout.row(uuid, change["insert"])
    if "modify" in change:
        if old is None:
            raise ValueError(f"the server modified row {uuid} of {layout.table}, which it never sent")
        return layout.modified(old, change["modify"])
    if "new" in change:  # plain `monitor`: whole rows, and only changed columns in "old"
        return layout.full_row(uuid, change["new"])
    return None


async def differences(present: Tables, whole: Delta) -> Delta:
    """Reduce a full dump to its differences from the current content. Consumes `whole`."""
    delta = Delta()
    handled = 0
    for table, old_rows in present.items():
        new_rows = whole.rows.pop(table, {})
        if not old_rows:
            delta.rows[table] = new_rows
            continue
        rows: dict[str, Row | None] = {uuid: None for uuid in old_rows if uuid not in new_rows}
        for uuid, new in new_rows.items():
            if old_rows.get(uuid) != new:
                rows[uuid] = new
            handled += 1
            if handled % SLICE_ROWS == 0:
                await asyncio.sleep(0)
        delta.rows[table] = rows
    return delta
