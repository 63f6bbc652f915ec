"""Suspends Python's cyclic garbage collector during bulk loads.

Loading 60,000 rows creates a few hundred thousand long-lived objects and no cycles, which the collector scans
repeatedly. In measurements it took four fifths of a plain `json.loads` of such a dump, and single full collections
blocked the event loop for 70 to 200 ms. So it is disabled while a dump is decoded, and afterwards the rows are excluded
from collection (`gc.freeze`). Reference counting still frees them. The cost is that any cycle in the process that is
garbage at that moment is never reclaimed. The collector must never stay disabled after the load has ended.
"""

import gc

FREEZE_ROWS = 5000
"""Loads with fewer new rows are not frozen."""


class _Pauses:
    """The number of running loads. It is process-wide, like the collector."""

    def __init__(self) -> None:
        self.running = 0
        self.was_enabled = False


_pauses = _Pauses()


class BulkLoad:
    """One bulk load. `begin` may be called repeatedly, and one `end` undoes it."""

    def __init__(self) -> None:
        self.is_running = False

    def begin(self) -> None:
        """Disable the collector until `end`."""
        if self.is_running:
            return
        self.is_running = True
        if _pauses.running == 0:
            _pauses.was_enabled = gc.isenabled()
            gc.disable()
        _pauses.running += 1

    def end(self, rows: int = 0) -> None:
        """Enable the collector again. After a large load, exclude the loaded objects from collection."""
        if not self.is_running:
            return
        self.is_running = False
        _pauses.running -= 1
        if rows >= FREEZE_ROWS:
            gc.freeze()
        if _pauses.running == 0 and _pauses.was_enabled:
            gc.enable()
