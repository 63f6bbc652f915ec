"""What a controller candidate needs to see of the databases, by whomever they are watched."""

from __future__ import annotations

from typing import Protocol

from ovenbird.ovsdb import Client
from ovenbird.plan.election.controller_election import Control
from ovenbird.plan.election.controller_heartbeat import ControllerHeartbeat


class StoreView(Protocol):
    """What a candidate needs to see of the Ovenbird database."""

    client: Client

    @property
    def epoch(self) -> int | None:
        """Epoch there; None while unknown."""

    @property
    def objects(self) -> int:
        """How many objects are declared, as far as is known here."""

    @property
    def is_readable(self) -> bool:
        """Whether this version can read everything that is declared."""


class NbView(Protocol):
    """What a candidate needs to see of NB."""

    client: Client

    @property
    def control(self) -> Control | None:
        """Our row there; None while unknown."""


class PulseView(Protocol):
    """What a candidate needs to see of the acting controller's heartbeat."""

    @property
    def has_place(self) -> bool:
        """Whether the database has a place for heartbeats."""

    @property
    def pulse(self) -> ControllerHeartbeat | None:
        """The heartbeat; None while unknown."""

    @property
    def last(self) -> ControllerHeartbeat | None:
        """The heartbeat as it was last seen, current or not."""

    def thefts(self) -> int:
        """Return how often a place was taken of late from one who had hardly begun."""
