"""Finds the chassis and physical networks that imported rows refer to but that this cluster lacks. Pure."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from ovenbird.model.cluster import Cluster
from ovenbird.plan.gateways.foreign.lists import REMOVED_PREFIX
from ovenbird.plan.transfer.nb_import import pairs

Rows = Sequence[tuple[str, Mapping[str, Any]]]
"""Each with its table."""


def missing_host_warnings(operations: Iterable[Mapping[str, Any]], cluster: Cluster) -> tuple[str, ...]:
    """Return a warning for each way in which the rows refer to something that is missing (ovn-nb(5))."""
    rows = [(one["table"], one["row"]) for one in operations if one["op"] == "insert"]
    chassis = {host.chassis_name for host in cluster.hosts}
    warnings = []
    if gateways := _listed_gateways(rows) - chassis:
        warnings.append(
            f"gateway lists name chassis that this cluster lacks: {_joined(gateways)}; join their hosts with "
            "`--chassis NAME`, or add other gateways and remove these, as `ovenbird check` shows"
        )
    if pinned := _option_values(rows, "Logical_Router", "chassis") - chassis:
        warnings.append(
            f"gateway routers are on chassis that this cluster lacks: {_joined(pinned)}; join their hosts with "
            "`--chassis NAME`, or change options:chassis of these routers"
        )
    if bridged := _option_values(rows, "Logical_Switch_Port", "l2gateway-chassis") - chassis:
        warnings.append(
            f"l2gateway ports are on chassis that this cluster lacks: {_joined(bridged)}; join their hosts with "
            "`--chassis NAME`, or change options:l2gateway-chassis of these ports"
        )
    if bound := _option_values(rows, "Logical_Router_Port", "requested-chassis", "redirect-chassis") - chassis:
        warnings.append(
            f"router ports are on chassis that this cluster lacks: {_joined(bound)}; join their hosts with "
            "`--chassis NAME`, or change the options of these ports"
        )
    hostnames = {host.hostname or host.name for host in cluster.hosts}
    if requested := _option_values(rows, "Logical_Switch_Port", "requested-chassis") - chassis - hostnames:
        warnings.append(
            f"ports have a requested-chassis that this cluster lacks: {_joined(requested)}; they stay unbound until "
            f"a Host has that `hostname` or chassis name{_hostname_example(requested, cluster)}"
        )
    physnets = {name for table, row in rows if (name := _physnet(table, row))} - cluster.physnets
    physnets -= {name for host in cluster.hosts for name in host.bridge_mappings}
    if physnets:
        warnings.append(f"no host in this cluster has an uplink to {_joined(physnets)}")
    return tuple(warnings)


def _listed_gateways(rows: Rows) -> set[str]:
    members = (row for table, row in rows if table in ("HA_Chassis", "Gateway_Chassis"))
    return {row.get("chassis_name", "").removeprefix(REMOVED_PREFIX) for row in members}


def _option_values(rows: Rows, wanted_table: str, *options: str) -> set[str]:
    settings = (pairs(row, "options") for table, row in rows if table == wanted_table)
    texts = (values.get(option, "") for values in settings for option in options)
    return {name for text in texts for name in text.split(",") if name}


def _hostname_example(requested: Iterable[str], cluster: Cluster) -> str:
    """Return the setting for a host whose fully qualified name is requested, as Neutron does; "" if there is none."""
    for name in sorted(requested):
        if host := cluster.host(name.partition(".")[0]):
            return f", such as `hostname: {name}` in Host/{host.name}"
    return ""


def _joined(names: Iterable[str]) -> str:
    return ", ".join(sorted(names))


def _physnet(table: str, row: Mapping[str, Any]) -> str:
    is_physical = table == "Logical_Switch_Port" and row.get("type") in ("localnet", "l2gateway")
    return pairs(row, "options").get("network_name", "") if is_physical else ""
