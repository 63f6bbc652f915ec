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
RESTORED_KEY = "ovenbird-restored"
"""external_ids key of a Chassis row that a restore inserted. Its host may never return to delete it."""

Columns = Mapping[str, Any]


def seed_rows(
    backup: Mapping[str, Mapping[str, Columns]],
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
