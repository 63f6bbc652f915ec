"""Gateways and the routers on them."""

from __future__ import annotations

from ovenbird.api.schemas.base import Body, DryRun, Query


class Drain(Body):
    """The gateway to drain."""

    node: str
    force: bool = False
    """Proceed even if a safety check refuses."""
    dry_run: DryRun = False


class Undrain(Body):
    """The gateway to return to service."""

    node: str
    dry_run: DryRun = False


class Move(Body):
    """A router and its new preferred gateway."""

    router: str
    to: str
    force: bool = False
    """Proceed even if a safety check refuses."""
    dry_run: DryRun = False


class HistoryFilter(Query):
    """The gateway changes to list."""

    router: str = ""
    """If omitted, all routers."""
