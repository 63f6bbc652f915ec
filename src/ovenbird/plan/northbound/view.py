"""The queries that `diff` makes about the current NB. Their cost depends on the result, never on the size of NB.

This module also defines the tables, child sets and references of Ovenbird's rows.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple, Protocol

from ovenbird.model.objects.kinds import Key
from ovenbird.plan.objects.rows import OWNER, Columns, row_uuid

CHILD_SETS: dict[str, dict[str, str]] = {
    "Load_Balancer_Group": {"load_balancer": "Load_Balancer"},
    "Port_Group": {"acls": "ACL"},
    "Copp": {},
    "Logical_Switch": {"ports": "Logical_Switch_Port", "qos_rules": "QoS"},
    "Logical_Router": {
        "ports": "Logical_Router_Port",
        "static_routes": "Logical_Router_Static_Route",
        "nat": "NAT",
        "policies": "Logical_Router_Policy",
    },
    "HA_Chassis_Group": {"ha_chassis": "HA_Chassis"},
    "Meter": {"bands": "Meter_Band"},
    "DHCP_Options": {},
    "DNS": {},
    "Load_Balancer": {"health_check": "Load_Balancer_Health_Check"},
}
"""The root tables that Ovenbird uses: column -> table of the rows in that set.

A table comes after those that its rows refer to, are children of, or are listed in.
"""

ROOT_CHILD_TABLES: frozenset[str] = frozenset({"Load_Balancer"})
"""Tables in CHILD_SETS whose rows are in a parent's set but are not garbage-collected, so they must be deleted."""

MEMBER_SETS: dict[str, dict[str, str]] = {
    "Logical_Switch": {"load_balancer_group": "Load_Balancer_Group"},
    "Logical_Router": {"load_balancer_group": "Load_Balancer_Group"},
}
"""Sets of root rows that are shared with other clients (`NbRow.members`). Only an unreferenced row can be deleted."""

LISTS: dict[str, dict[str, str]] = {
    "Port_Group": {"ports": "Logical_Switch_Port"},
    "Logical_Switch": {"dns_records": "DNS", "load_balancer": "Load_Balancer"},
}
"""Sets of weak references (`NbRow.listed`)."""

REFERENCES: dict[str, dict[str, str]] = {
    "Logical_Switch": {"copp": "Copp"},
    "Logical_Router": {"copp": "Copp"},
    "Logical_Router_Port": {"ha_chassis_group": "HA_Chassis_Group"},
    "Logical_Switch_Port": {
        "dhcpv4_options": "DHCP_Options",
        "dhcpv6_options": "DHCP_Options",
        "ha_chassis_group": "HA_Chassis_Group",
    },
}
"""Columns that refer to one of Ovenbird's root rows."""

STRONG = frozenset({"ha_chassis_group"})
"""The columns of REFERENCES that prevent deleting the referenced row. The others are weak references."""

NAME_SPACES: dict[str, str] = {
    "Logical_Switch_Port": "port",
    "Logical_Router_Port": "port",
    "HA_Chassis_Group": "group",
    "Load_Balancer_Group": "load balancer group",
    "Port_Group": "Port_Group",
    "Meter": "Meter",
    "Copp": "Copp",
}
"""Table -> the namespace in which its names must be unique. ovn-northd has one namespace for all logical ports."""

TABLES: tuple[str, ...] = tuple(
    dict.fromkeys((*CHILD_SETS, *(child for sets in CHILD_SETS.values() for child in sets.values())))
)
"""Every table in which Ovenbird creates rows, root tables first."""

WATCHED_COLUMNS: dict[str, tuple[str, ...]] = {
    "Load_Balancer_Group": ("name", "load_balancer"),
    "Port_Group": ("name", "ports", "acls", "external_ids"),
    "ACL": ("direction", "priority", "match", "action", "log", "name", "severity", "meter", "external_ids"),
    "Meter": ("name", "unit", "fair", "bands", "external_ids"),
    "Meter_Band": ("action", "rate", "burst_size", "external_ids"),
    "Logical_Switch": (
        "name",
        "ports",
        "qos_rules",
        "load_balancer",
        "load_balancer_group",
        "dns_records",
        "copp",
        "external_ids",
    ),
    "Copp": ("name", "meters", "external_ids"),
    "QoS": ("priority", "direction", "match", "action", "bandwidth", "external_ids"),
    "Logical_Router": (
        "name",
        "ports",
        "static_routes",
        "nat",
        "policies",
        "load_balancer_group",
        "copp",
        "options",
        "external_ids",
    ),
    "HA_Chassis_Group": ("name", "ha_chassis", "external_ids"),
    "DHCP_Options": ("cidr", "options", "external_ids"),
    "DNS": ("records", "external_ids"),
    "Logical_Switch_Port": (
        "name",
        "type",
        "addresses",
        "port_security",
        "options",
        "parent_name",
        "tag",
        "tag_request",
        "dhcpv4_options",
        "dhcpv6_options",
        "ha_chassis_group",
        "external_ids",
    ),
    "Logical_Router_Port": (
        "name",
        "mac",
        "networks",
        "gateway_chassis",
        "ha_chassis_group",
        "options",
        "ipv6_ra_configs",
        "external_ids",
    ),
    "Logical_Router_Static_Route": ("ip_prefix", "nexthop", "output_port", "policy", "external_ids"),
    "Logical_Router_Policy": ("priority", "match", "action", "nexthops", "options", "external_ids"),
    "NAT": ("type", "external_ip", "logical_ip", "external_mac", "logical_port", "options", "external_ids"),
    "HA_Chassis": ("chassis_name", "priority", "external_ids"),
    "Load_Balancer": (
        "name",
        "vips",
        "protocol",
        "selection_fields",
        "health_check",
        "ip_port_mappings",
        "options",
        "external_ids",
    ),
    "Load_Balancer_Health_Check": ("vip", "options", "external_ids"),
}
"""All columns that compilation writes or `diff` reads. A replica of NB must monitor them."""


class ActualRow(NamedTuple):
    """A row as it currently is in NB."""

    table: str
    uuid: str
    columns: Columns

    @property
    def owner(self) -> Key | None:
        """The declared object that owns the row, or None for a foreign row."""
        return owner_of(self.columns) or _owner_by_name(self)


class Holder(NamedTuple):
    """A row and the column in which it contains or refers to another row."""

    table: str
    uuid: str
    column: str


class NbView(Protocol):
    """Read access to the current NB."""

    defaults: Mapping[str, Columns]
    """Table -> the values that columns must have unless compilation writes them (`plan.northbound.settings`)."""

    def row(self, table: str, uuid: str) -> ActualRow | None:
        """Return the row, or None."""

    def rows_of(self, owner: Key) -> Iterable[ActualRow]:
        """Return the rows that are tagged as owned by an object."""

    def owners(self) -> Iterable[Key]:
        """Return every object that some row is tagged with."""

    def holders(self, uuid: str) -> Iterable[Holder]:
        """Return the rows whose child set contains this row."""

    def lists(self, uuid: str) -> Iterable[Holder]:
        """Return the rows that list this row in a column of LISTS."""

    def referrers(self, uuid: str) -> Iterable[Holder]:
        """Return the rows that refer to this row in a column of REFERENCES or MEMBER_SETS."""

    def named(self, table: str, name: str) -> Iterable[ActualRow]:
        """Return the rows with this name in the table's namespace (NAME_SPACES)."""


def owner_of(columns: Columns) -> Key | None:
    """Return the object that a row's external_ids name as its owner, or None."""
    mark: str | None = columns.get("external_ids", {}).get(OWNER)
    if mark is None:
        return None
    kind, _, name = mark.partition("/")
    return Key(kind, name)


def _owner_by_name(row: ActualRow) -> Key | None:
    """Return the router that owns a Load_Balancer_Group. That table has no external_ids, so the UUID is used."""
    if row.table != "Load_Balancer_Group":
        return None
    name = row.columns["name"]
    return Key("Router", name) if row.uuid == row_uuid(row.table, name) else None


_NONE: frozenset[str] = frozenset()


class NbIndex:
    """Indexes all NB rows in the tables that Ovenbird uses, including foreign rows, for the queries of `NbView`.

    The index keeps references to the columns that it is given and never copies or modifies them. Apply all changes of a
    transaction before querying it.
    """

    def __init__(self, defaults: Mapping[str, Columns] | None = None) -> None:
        self.defaults = defaults or {}
        self._rows: dict[str, dict[str, ActualRow]] = {table: {} for table in TABLES}
        self._owned: dict[Key, dict[str, ActualRow]] = {}
        self._holders: dict[str, tuple[Holder, ...]] = {}
        self._lists: dict[str, tuple[Holder, ...]] = {}
        self._referrers: dict[str, set[Holder]] = {}
        self._names: dict[tuple[str, str], tuple[ActualRow, ...]] = {}
        self.foreign_ports: dict[str, ActualRow] = {}
        """The switch ports of other systems, by UUID."""
        self.version = 0
        """Incremented for each row change."""

    def apply(self, table: str, uuid: str, new: Columns | None) -> frozenset[Key]:
        """Apply the new state of one row (None if deleted), and return the objects to reconcile.

        These are the objects whose rows may now differ from the desired rows: the row's old and new owner, and the
        owners of rows that were added to or removed from its sets.
        """
        rows = self._rows.get(table)
        if rows is None:
            return frozenset()
        self.version += 1
        before = rows.pop(uuid, None)
        after = ActualRow(table, uuid, new) if new is not None else None
        touched = {row.owner for row in (before, after) if row}
        if before:
            self._forget(before)
        if after:
            rows[uuid] = after
            self._remember(after)
        for sets, index in ((CHILD_SETS, self._holders), (LISTS, self._lists)):
            for column, child_table in sets.get(table, {}).items():
                was, now = _members(before, column), _members(after, column)
                children = (self._rows[child_table].get(child) for child in was ^ now)
                _update_holders(index, Holder(table, uuid, column), was - now, now - was)
                touched.update(child.owner for child in children if child)
        return frozenset(owner for owner in touched if owner)

    def _remember(self, row: ActualRow) -> None:
        if owner := row.owner:
            self._owned.setdefault(owner, {})[row.uuid] = row
        elif row.table == "Logical_Switch_Port":
            self.foreign_ports[row.uuid] = row
        if space := NAME_SPACES.get(row.table):
            name = (space, row.columns.get("name", ""))
            self._names[name] = (*self._names.get(name, ()), row)
        for target, column in _targets(row):
            self._referrers.setdefault(target, set()).add(Holder(row.table, row.uuid, column))

    def _forget(self, row: ActualRow) -> None:
        self.foreign_ports.pop(row.uuid, None)
        if (owner := row.owner) and (owned := self._owned.get(owner)):
            owned.pop(row.uuid, None)
            if not owned:
                del self._owned[owner]
        if space := NAME_SPACES.get(row.table):
            _drop(self._names, (space, row.columns.get("name", "")), row)
        for target, column in _targets(row):
            if referrers := self._referrers.get(target):
                referrers.discard(Holder(row.table, row.uuid, column))
                if not referrers:
                    del self._referrers[target]

    def row(self, table: str, uuid: str) -> ActualRow | None:
        """Return the row, or None."""
        return self._rows[table].get(uuid)

    def rows(self, table: str) -> Mapping[str, ActualRow]:
        """Return all rows of a table by UUID."""
        return self._rows[table]

    def rows_of(self, owner: Key) -> Iterable[ActualRow]:
        """Return the rows that are tagged as owned by an object."""
        return self._owned.get(owner, {}).values()

    def owners(self) -> Iterable[Key]:
        """Return every object that some row is tagged with."""
        return self._owned.keys()

    def holders(self, uuid: str) -> Iterable[Holder]:
        """Return the rows whose child set contains this row."""
        return self._holders.get(uuid, ())

    def lists(self, uuid: str) -> Iterable[Holder]:
        """Return the rows that list this row."""
        return self._lists.get(uuid, ())

    def referrers(self, uuid: str) -> Iterable[Holder]:
        """Return the rows that refer to this row."""
        return self._referrers.get(uuid, ())

    def named(self, table: str, name: str) -> Iterable[ActualRow]:
        """Return the rows with this name in the table's namespace."""
        return self._names.get((NAME_SPACES[table], name), ())


def _targets(row: ActualRow) -> Iterator[tuple[str, str]]:
    """Yield the UUID and column of each reference in a row."""
    for column in REFERENCES.get(row.table, ()):
        if target := row.columns.get(column):
            yield target, column
    for column in MEMBER_SETS.get(row.table, ()):
        for target in _members(row, column):
            yield target, column


def _members(row: ActualRow | None, column: str) -> frozenset[str]:
    if row is None:
        return _NONE
    members: frozenset[str] = row.columns.get(column, _NONE)
    return members


def _update_holders(
    index: dict[str, tuple[Holder, ...]], holder: Holder, removed: Iterable[str], added: Iterable[str]
) -> None:
    for child in removed:
        _drop(index, child, holder)
    for child in added:
        index[child] = (*index.get(child, ()), holder)


def _drop[K, V](index: dict[K, tuple[V, ...]], key: K, value: V) -> None:
    """Remove one value of a key. Nearly every key has exactly one value, so tuples are cheaper than sets."""
    left = tuple(other for other in index.get(key, ()) if other is not value and other != value)
    if left:
        index[key] = left
    else:
        index.pop(key, None)
