"""Events."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from ovenbird.api.http.replies import Query
from ovenbird.model.replies import Reply

UnixMs = Annotated[int, Field(ge=0, description="Unix time in milliseconds.")]


class EventFilter(Query):
    """The events to list."""

    since_ms: UnixMs = 0


class StreamStart(Query):
    """Where the stream starts; by default, with the next event."""

    since_ms: UnixMs | None = None
    after: str = ""
    """An event id. The header Last-Event-ID overrides it."""


class Event(Reply):
    """An entry of the event log."""

    id: str
    at_ms: int
    host: str
    kind: str
    subject: str
    text: str
    by: str
    """The user, or "" if it happened automatically."""
    address: str
    """The user's IP address, or "" for a local user of `host`."""
    revision: int
    """0 if the desired state did not change."""


class Events(Reply):
    """Events, newest first."""

    events: list[Event]
