"""Rows that keep BFD running between gateways that were removed from each other's HA chassis groups.

BFD runs only between members of a group, and without it the end of a partition cannot be detected. While a pair is
partitioned (`plan.gateways.partition`), each external network of the physical network gets a port of type "external"
that refers to a group of all its gateways. ovn-northd copies the group to SB because of the port, and no chassis claims
a port that has no address. These rows forward no traffic and are deleted when the partition ends.
"""

from __future__ import annotations

from ovenbird.model.objects import Declared, ExternalNetwork
from ovenbird.plan.declared import names
from ovenbird.plan.declared.mtu import CompileContext
from ovenbird.plan.declared.rows import OWNER, PARTITIONED_KEY, NbRow, Parent, row_uuid


def watch_rows(declared: Declared, spec: ExternalNetwork, context: CompileContext) -> tuple[NbRow, ...]:
    """Return the rows that keep BFD running among an external network's gateways while some are partitioned."""
    watched = context.placement.watched.get(spec.physnet, ())
    if not watched:
        return ()
    owner = {OWNER: str(declared.key)}
    name = names.watch(declared.name)
    group = row_uuid("HA_Chassis_Group", name)
    parent = Parent("HA_Chassis_Group", group, "ha_chassis")
    partitioned = {PARTITIONED_KEY: "; ".join(sorted(context.placement.partitioned))}
    return (
        NbRow("HA_Chassis_Group", group, {"name": name, "external_ids": {**owner, **partitioned}}, declared.key),
        *(
            NbRow(
                "HA_Chassis",
                row_uuid("HA_Chassis", f"{name}_{gateway}"),
                {"chassis_name": gateway, "priority": len(watched) - at, "external_ids": owner},
                declared.key,
                parent,
            )
            for at, gateway in enumerate(watched)
        ),
        NbRow(
            "Logical_Switch_Port",
            row_uuid("Logical_Switch_Port", name),
            {
                "name": name,
                "type": "external",
                "addresses": frozenset(),
                "ha_chassis_group": group,
                "external_ids": owner,
            },
            declared.key,
            Parent("Logical_Switch", names.external_switch(declared.name), "ports"),
        ),
    )
