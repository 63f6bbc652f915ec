"""Finds the chassis and physical networks that imported rows refer to but that this cluster lacks. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from ovenbird.model.cluster import Cluster
from ovenbird.plan.gateways.foreign_lists import REMOVED_PREFIX
from ovenbird.plan.transfer.nb_import import pairs


def missing_host_warnings(operations: Iterable[Mapping[str, Any]], cluster: Cluster) -> tuple[str, ...]:
    """Return one warning for missing hosts and one for missing physical networks, as applicable."""
    rows = [(one["table"], one["row"]) for one in operations if one["op"] == "insert"]
    hosts = {name for table, row in rows for name in _hosts(table, row)}
    hosts -= {name for host in cluster.hosts for name in (host.chassis_name, host.hostname or host.name)}
    physnets = {name for table, row in rows if (name := _physnet(table, row))} - cluster.physnets
    physnets -= {name for host in cluster.hosts for name in host.bridge_mappings}
    warnings = []
    if hosts:
        warnings.append(
            f"this cluster has no host named {', '.join(sorted(hosts))}: routers that use them as gateways need "
            "other gateways (`ovn-nbctl lrp-set-gateway-chassis`)"
        )
    if physnets:
        warnings.append(f"no host in this cluster has an uplink to {', '.join(sorted(physnets))}")
    return tuple(warnings)


def _hosts(table: str, row: Mapping[str, Any]) -> Iterator[str]:
    """Yield the chassis that a row names (ovn-nb(5))."""
    if table in ("HA_Chassis", "Gateway_Chassis"):
        yield row.get("chassis_name", "").removeprefix(REMOVED_PREFIX)
    elif table == "Logical_Router" and (chassis := pairs(row, "options").get("chassis")):
        yield chassis
    elif table == "Logical_Switch_Port" and (chassis := pairs(row, "options").get("requested-chassis")):
        yield from chassis.split(",")


def _physnet(table: str, row: Mapping[str, Any]) -> str:
    is_localnet = table == "Logical_Switch_Port" and row.get("type") == "localnet"
    return pairs(row, "options").get("network_name", "") if is_localnet else ""
