"""Maintenance mode."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated

from ovenbird.api.http.replies import Body
from ovenbird.model.records.pause import Pause
from ovenbird.model.replies import Reply, published


class StartPause(Body):
    """The reason for the pause, and its duration."""

    reason: str
    for_s: Annotated[int, published(minimum=1, maximum=24 * 3600)] = 30 * 60


@dataclass(frozen=True, slots=True, kw_only=True)
class Paused(Pause):
    """The pause that has started."""

    without_failover: list[str]
    """The routers that cannot fail over during the pause."""


class Resumed(Reply):
    """The pause that has ended; null if the cluster was not paused."""

    ended: Pause | None
    """Null if the cluster was not paused."""
