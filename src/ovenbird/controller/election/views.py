"""Protocols for the database state that a controller candidate reads."""

from __future__ import annotations

from typing import Protocol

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
    def has_table(self) -> bool:
        """Whether the schema has the heartbeat table."""

    @property
    def pulse(self) -> ControllerHeartbeat | None:
        """The heartbeat, or None while it is unknown."""

    @property
    def last(self) -> ControllerHeartbeat | None:
        """The last known heartbeat, which may be stale."""

    def takeovers(self) -> int:
        """Return the number of recent forced takeovers from a leader that had only just been elected."""
