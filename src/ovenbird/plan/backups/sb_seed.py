"""Selects the SB rows of a backup on which the flows of surviving hosts depend. Pure.

ovn-northd derives everything else from NB. The rows keep their UUIDs, because ovn-controller names a router's conntrack
zones after its datapath's UUID, and selects the rows that it monitors by UUID.
"""

from collections.abc import Callable, Container, Iterator, Mapping
from operator import itemgetter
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
    "Port_Binding": ("logical_port", "datapath", "tunnel_key", "chassis"),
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


def recreated_rows(backup: Tables, present: Tables) -> Iterator[Mapping[str, list[str]]]:
    """Yield, by datapath and table, the UUIDs of unused bindings that ovn-northd has created in place of the backup's.

    It deletes the seeded ones if it becomes active before it has seen all that an interrupted restore wrote to NB.
    """
    datapaths = {_nb_uuid(row): uuid for uuid, row in backup["Datapath_Binding"].items()}
    named = {row["logical_port"]: uuid for uuid, row in backup["Port_Binding"].items()}
    for datapath, ports in _ports_by_datapath(present).items():
        unbound = [uuid for uuid, row in ports.items() if not row["chassis"]]
        original = datapaths.get(_nb_uuid(present["Datapath_Binding"][datapath]), datapath)
        if original != datapath and len(unbound) == len(ports):
            yield {"Port_Binding": unbound, "Datapath_Binding": [datapath]}
        elif recreated := [uuid for uuid in unbound if named.get(ports[uuid]["logical_port"], uuid) != uuid]:
            yield {"Port_Binding": recreated}


def _ports_by_datapath(present: Tables) -> dict[str, dict[str, Columns]]:
    found: dict[str, dict[str, Columns]] = {uuid: {} for uuid in present["Datapath_Binding"]}
    for uuid, row in present["Port_Binding"].items():
        found[row["datapath"]][uuid] = row
    return found


def wrong_keys(backup: Tables, present: Tables) -> Iterator[tuple[str, str, int]]:
    """Yield the table, UUID and former tunnel key of each binding that ovn-northd has given another key."""
    wanted = {_nb_uuid(row): row["tunnel_key"] for row in backup["Datapath_Binding"].values()}
    yield from _rekeyed("Datapath_Binding", present["Datapath_Binding"], wanted, _nb_uuid)
    wanted = {row["logical_port"]: row["tunnel_key"] for row in backup["Port_Binding"].values()}
    for ports in _ports_by_datapath(present).values():
        yield from _rekeyed("Port_Binding", ports, wanted, itemgetter("logical_port"))


def _rekeyed(
    table: str, rows: Mapping[str, Columns], wanted: Mapping[str, int], name: Callable[[Columns], str]
) -> list[tuple[str, str, int]]:
    """Return the changes for rows whose keys must be unique, or none if a newer row has one of the keys."""
    keys = {uuid: wanted.get(name(row), row["tunnel_key"]) for uuid, row in rows.items()}
    changes = [(table, uuid, key) for uuid, key in keys.items() if key != rows[uuid]["tunnel_key"]]
    return changes if len(set(keys.values())) == len(keys) else []


def still_missing(backup: Tables, present: Tables) -> tuple[Tables, int]:
    """Return the backup without the bindings that SB has or has no room for, and the number of datapaths without room.

    `present` has the `PRESENT_COLUMNS` of SB, which is not empty after an interrupted restore.
    """
    datapaths, ports = present["Datapath_Binding"], present["Port_Binding"].values()
    by_nb_uuid = {_nb_uuid(row): uuid for uuid, row in datapaths.items()}
    by_key = {row["tunnel_key"]: uuid for uuid, row in datapaths.items()}
    # The datapath that has, or will get, the key of each datapath of the backup.
    places = {
        uuid: by_key.get(row["tunnel_key"], uuid)
        for uuid, row in backup["Datapath_Binding"].items()
        if by_nb_uuid.get(_nb_uuid(row)) == by_key.get(row["tunnel_key"])
    }
    coming = {uuid: backup["Datapath_Binding"][uuid] for uuid, place in places.items() if place not in datapaths}

    def placed(table: str) -> Iterator[tuple[str, Columns]]:
        rows = ((uuid, row) for uuid, row in backup[table].items() if row["datapath"] in places)
        return ((uuid, {**row, "datapath": places[row["datapath"]]}) for uuid, row in rows)

    names, port_keys = {row["logical_port"] for row in ports}, {(row["datapath"], row["tunnel_key"]) for row in ports}
    bindings = {
        uuid: row
        for uuid, row in placed("Port_Binding")
        if row["logical_port"] not in names and (row["datapath"], row["tunnel_key"]) not in port_keys
    }
    learned = {(row["logical_port"], row["ip"]) for row in present["MAC_Binding"].values()}
    neighbors = {uuid: row for uuid, row in placed("MAC_Binding") if (row["logical_port"], row["ip"]) not in learned}
    missing = {**backup, "Datapath_Binding": coming, "Port_Binding": bindings, "MAC_Binding": neighbors}
    return missing, len(backup["Datapath_Binding"]) - len(places)


def _nb_uuid(datapath: Columns) -> str:
    ids: Mapping[str, str] = datapath["external_ids"]
    return ids.get("logical-switch") or ids.get("logical-router", "")
