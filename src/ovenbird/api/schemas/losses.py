"""Lost changes."""

from __future__ import annotations

from ovenbird.api.schemas.base import Reply


class Loss(Reply):
    """Acknowledged changes that only an archived database file has."""

    id: str
    host: str
    """The host that has the archive, and on which `ovenbird db lost ID` shows the changes."""
    database: str
    archive: str
    at_s: int
    summary: str


class Losses(Reply):
    """The losses that have not been acknowledged, oldest first."""

    losses: list[Loss]
