"""Maintenance mode."""

from __future__ import annotations

from typing import Annotated

from ovenbird.api.schemas.base import Body, published


class StartPause(Body):
    """The reason for the pause, and its duration."""

    reason: str
    for_s: Annotated[int, published(minimum=1, maximum=24 * 3600)] = 30 * 60
