"""What a controller candidate observes: the databases, and its reconciler's progress."""

import time
from collections.abc import Callable
from types import TracebackType
from typing import Protocol, Self

from ovenbird.ovsdb import Client
from ovenbird.plan.election.heartbeat import ControllerHeartbeat
from ovenbird.plan.election.leadership import Control


class StoreView(Protocol):
    """A candidate's view of the Ovenbird database."""

    client: Client

    @property
    def epoch(self) -> int | None:
        """The stored epoch, or None while it is unknown."""

    @property
    def objects(self) -> int:
        """Number of declared objects in the local replica."""

    @property
    def is_readable(self) -> bool:
        """Whether this version can read every declared object."""


class NbView(Protocol):
    """A candidate's view of NB."""

    client: Client

    @property
    def control(self) -> Control | None:
        """The control row, or None while it is unknown."""


class PulseView(Protocol):
    """A candidate's view of the active controller's heartbeat."""

    @property
    def pulse(self) -> ControllerHeartbeat | None:
        """The heartbeat, or None while it is unknown."""

    @property
    def last(self) -> ControllerHeartbeat | None:
        """The last known heartbeat, which may be stale."""

    def takeovers(self) -> int:
        """Return the number of recent forced takeovers from a leader that had only just been elected."""


class Watchdog:
    """Records when the reconciler last made progress. Use it as a context manager around each iteration.

    The reconciler signals the start of an iteration, its progress, and its end. `ovenbird.plan.election.leadership`
    decides when to resign. Waiting for work must never count as an iteration, because an idle reconciler is not stuck.
    """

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
