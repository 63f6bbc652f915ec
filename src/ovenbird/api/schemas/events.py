"""Events."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from ovenbird.api.schemas.base import Query

UnixMs = Annotated[int, Field(ge=0, description="Unix time in milliseconds.")]


class EventFilter(Query):
    """The events to list."""

    since_ms: UnixMs = 0


class StreamStart(Query):
    """Where the stream starts; by default, with the next event."""

    since_ms: UnixMs | None = None
    after: str = ""
    """An event id. The header Last-Event-ID overrides it."""
