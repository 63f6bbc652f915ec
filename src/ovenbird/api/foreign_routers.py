"""JSON for the gateway ports of routers that other systems created."""

from __future__ import annotations

from typing import Any

from ovenbird.plan.workloads.workload_inventory import WorkloadInventory


def foreign_routers(running: WorkloadInventory, host: str | None = None) -> dict[str, Any]:
    """Return all, or those that stay on a drained host. If SB is unreadable, return the last known and the reason."""
    ports = (
        running.gateway_ports
        if host is None
        else [each for each in running.gateway_ports_on(host) if not each.managed_as]
    )
    return {
        "foreign_routers": [
            {
                "name": each.router,
                "port": each.port,
                "active": each.host,
                "physnet": each.physnet,
                "managed_as": each.managed_as,
            }
            for each in ports
        ],
        "foreign_routers_unknown": running.unreadable,
    }
