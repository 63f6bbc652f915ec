"""JSON for the gateway ports of routers that other systems created."""

from __future__ import annotations

from typing import Any

from ovenbird.plan.workloads.workload_inventory import WorkloadInventory


def foreign_routers(running: WorkloadInventory, host: str | None = None) -> dict[str, Any]:
    """Return all of them, or those on one host. If SB is unreadable, return the last known ones and the reason."""
    ports = running.gateway_ports if host is None else running.gateway_ports_on(host)
    return {
        "foreign_routers": [
            {"name": each.router, "port": each.port, "active": each.host, "physnet": each.physnet} for each in ports
        ],
        "foreign_routers_unknown": running.unreadable,
    }
