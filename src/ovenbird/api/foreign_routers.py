"""Gateway ports of routers that others created, as the API shows them."""

from __future__ import annotations

from typing import Any

from ovenbird.plan.workloads.workload_inventory import WorkloadInventory


def foreign_routers(running: WorkloadInventory, host: str | None = None) -> dict[str, Any]:
    """Return them, or those on one host. While SB cannot be read they are the last known, and the answer says so."""
    ports = running.gateway_ports if host is None else running.gateway_ports_on(host)
    return {
        "foreign_routers": [
            {"name": each.router, "port": each.port, "active": each.host, "physnet": each.physnet} for each in ports
        ],
        "foreign_routers_unknown": running.unreadable,
    }
