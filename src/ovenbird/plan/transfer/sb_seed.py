"""Selects the SB rows of a backup on which the flows of surviving hosts depend. Pure.

ovn-northd derives everything else from NB. The rows keep their UUIDs, because ovn-controller names a router's conntrack
zones after its datapath's UUID, and selects the rows that it monitors by UUID.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping
from typing import Any

SEEDED_COLUMNS: Mapping[str, tuple[str, ...]] = {
    "Chassis": ("name", "hostname", "encaps", "other_config", "transport_zones"),
    "Encap": ("type", "ip", "options", "chassis_name"),
    "Datapath_Binding": ("tunnel_key", "external_ids"),
    "Port_Binding": ("logical_port", "type", "options", "datapath", "tunnel_key", "chassis", "up", "virtual_parent"),
    "MAC_Binding": ("logical_port", "ip", "mac", "datapath"),
}
PRESENT_COLUMNS: Mapping[str, tuple[str, ...]] = {
    "Chassis": ("name", "external_ids"),
    "Datapath_Binding": ("tunnel_key", "external_ids"),
    "Port_Binding": ("logical_port", "datapath", "tunnel_key"),
    "MAC_Binding": ("logical_port", "ip"),
}
RESTORED_KEY = "ovenbird-restored"
"""external_ids key of a Chassis row that a restore inserted. Its host may never return to delete it."""

Columns = Mapping[str, Any]
Tables = Mapping[str, Mapping[str, Columns]]


def seed_rows(
    backup: Tables,
    addresses: Mapping[str, str],
    registered: Mapping[str, str],
    seeded: Container[str] = (),
) -> Iterator[tuple[str, str, Columns]]:
    """Yield the table, UUID and columns of each row to insert.

    `backup` maps tables to rows by UUID. `addresses` has the declared chassis hosts, and `registered` the UUIDs of the
    chassis that SB has, both by name. Other chassis, and the bindings to them, are left out. `seeded` names the
    registered chassis that an earlier attempt has inserted.
    """
    chassis: dict[str, str] = {}
    returned: dict[str, str] = {}
    for uuid, row in backup["Chassis"].items():
        encaps = {each: backup["Encap"][each] for each in row["encaps"] if each in backup["Encap"]}
        if row["name"] in registered:
            (chassis if row["name"] in seeded else returned)[uuid] = registered[row["name"]]
        elif {encap["ip"] for encap in encaps.values()} == {addresses.get(row["name"])}:
            chassis[uuid] = uuid
            yield from (("Encap", each, encap) for each, encap in encaps.items())
            yield "Chassis", uuid, {**row, "external_ids": {RESTORED_KEY: "true"}}
    for table in ("Datapath_Binding", "MAC_Binding"):
        yield from ((table, uuid, row) for uuid, row in backup[table].items())
    for uuid, row in backup["Port_Binding"].items():
        # A registered chassis claims its own workloads, but only this row says that it was a router's active gateway.
        bound = chassis.get(row["chassis"]) or (returned.get(row["chassis"]) if row["type"] else None)
        yield "Port_Binding", uuid, {**row, "chassis": bound, "up": row["up"] if bound else False}


def still_missing(backup: Tables, present: Tables) -> tuple[Tables, int]:
    """Return the backup without the bindings that SB has or has no room for, and the number of datapaths without room.

    `present` has the `PRESENT_COLUMNS` of SB, which is not empty after an interrupted restore.
    """
    datapaths, ports = present["Datapath_Binding"], present["Port_Binding"].values()
    keys = {_nb_uuid(row): row["tunnel_key"] for row in datapaths.values()}
    used = set(keys.values())
    coming = {
        uuid: row
        for uuid, row in backup["Datapath_Binding"].items()
        if uuid not in datapaths and _nb_uuid(row) not in keys and row["tunnel_key"] not in used
    }
    lost = [
        uuid
        for uuid, row in backup["Datapath_Binding"].items()
        if uuid not in coming and keys.get(_nb_uuid(row)) != row["tunnel_key"]
    ]
    names, port_keys = {row["logical_port"] for row in ports}, {(row["datapath"], row["tunnel_key"]) for row in ports}
    bindings = {
        uuid: row
        for uuid, row in backup["Port_Binding"].items()
        if row["datapath"] in coming or row["datapath"] in datapaths
        if row["logical_port"] not in names and (row["datapath"], row["tunnel_key"]) not in port_keys
    }
    learned = {(row["logical_port"], row["ip"]) for row in present["MAC_Binding"].values()}
    neighbors = {
        uuid: row
        for uuid, row in backup["MAC_Binding"].items()
        if row["datapath"] in coming or row["datapath"] in datapaths
        if (row["logical_port"], row["ip"]) not in learned
    }
    return {**backup, "Datapath_Binding": coming, "Port_Binding": bindings, "MAC_Binding": neighbors}, len(lost)


def _nb_uuid(datapath: Columns) -> str:
    ids: Mapping[str, str] = datapath["external_ids"]
    return ids.get("logical-switch") or ids.get("logical-router", "")
