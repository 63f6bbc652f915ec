"""Tracks the reconciler's progress. A leader can keep sending heartbeats although its reconciler is stuck.

The reconciler signals the start of an iteration, its progress, and its end.
`ovenbird.plan.election.leadership` decides when to resign. Waiting for work must never count as an iteration,
because an idle reconciler is not stuck.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from types import TracebackType
from typing import Self


class Watchdog:
    """Records when the reconciler last made progress. Use it as a context manager around each iteration."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self.busy_since_s: float | None = None
        """Time at which the iteration started or last made progress, or None between iterations."""

    def __enter__(self) -> Self:
        self.busy_since_s = self._clock()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.busy_since_s = None

    def mark(self) -> None:
        """Record progress in the current iteration. Has no effect between iterations."""
        if self.busy_since_s is not None:
            self.busy_since_s = self._clock()
