"""Guests whose own configuration keeps them from their network, as `ovenbird status` warns of them."""

from __future__ import annotations

from collections.abc import Iterator

from ovenbird.controller.service import ControllerService
from ovenbird.plan.cluster.health_workloads import workload_warnings


def stray_guests(service: ControllerService) -> Iterator[str]:
    """Yield the warnings."""
    return workload_warnings(service.running.now())
