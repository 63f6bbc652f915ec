"""Rows that keep BFD running between gateways that were removed from each other's HA chassis groups.

BFD runs only between members of a group, and without it the end of a partition cannot be detected. While a pair is
partitioned (`plan.gateways.health.partition`), each external network of the physical network gets a port of type
"external" that refers to a group of all its gateways. ovn-northd copies the group to SB because of the port, and no
chassis claims a port that has no address. These rows forward no traffic and are deleted once the pair shares its groups
again.

Foreign routers may have no declared network, so their port is on a switch of its own.
"""

from collections.abc import Sequence

from ovenbird.model.objects.kinds import Declared, ExternalNetwork, Key
from ovenbird.plan.objects import names
from ovenbird.plan.objects.mtu import CompileContext
from ovenbird.plan.objects.rows import OWNER, PARTITIONED_KEY, NbRow, Parent, row_uuid

BFD_WATCH = Key("Gateways", "bfd-watch")
"""The owner of the rows for foreign routers. It is not a declared object."""
_SWITCH = "ovenbird__bfd"


def watch_rows(declared: Declared, spec: ExternalNetwork, context: CompileContext) -> tuple[NbRow, ...]:
    """Return the rows that keep BFD running among an external network's gateways while some are partitioned."""
    watched, switch = context.placement.watched.get(spec.physnet, ()), names.external_switch(declared.name)
    return _port_rows(declared.key, names.watch(declared.name), switch, watched, context) if watched else ()


def foreign_watch_rows(context: CompileContext) -> tuple[NbRow, ...]:
    """Return the same rows for the gateways of foreign routers."""
    watched = sorted({gateway for gateways in context.placement.watched.values() for gateway in gateways})
    if not (watched and context.manages_foreign_routers):
        return ()
    switch = row_uuid("Logical_Switch", str(BFD_WATCH))
    return (
        NbRow("Logical_Switch", switch, {"name": _SWITCH, "external_ids": {OWNER: str(BFD_WATCH)}}, BFD_WATCH),
        *_port_rows(BFD_WATCH, names.watch(_SWITCH), switch, watched, context),
    )


def _port_rows(key: Key, name: str, switch: str, watched: Sequence[str], context: CompileContext) -> tuple[NbRow, ...]:
    owner = {OWNER: str(key)}
    group = row_uuid("HA_Chassis_Group", name)
    parent = Parent("HA_Chassis_Group", group, "ha_chassis")
    partitioned = {PARTITIONED_KEY: "; ".join(sorted(context.placement.partitioned))}
    return (
        NbRow("HA_Chassis_Group", group, {"name": name, "external_ids": {**owner, **partitioned}}, key),
        *(
            NbRow(
                "HA_Chassis",
                row_uuid("HA_Chassis", f"{name}_{gateway}"),
                {"chassis_name": context.names.chassis(gateway), "priority": len(watched) - at, "external_ids": owner},
                key,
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
            key,
            Parent("Logical_Switch", switch, "ports"),
        ),
    )
