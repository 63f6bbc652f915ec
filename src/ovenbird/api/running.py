"""Reads what runs on which host."""

from __future__ import annotations

from ovenbird.controller.service import ControllerService
from ovenbird.plan.cluster.running import Running


async def observe_running(service: ControllerService) -> Running:
    """Return what runs where, for the status. Never raises: what cannot be read is unknown."""
    return service.running.now()
