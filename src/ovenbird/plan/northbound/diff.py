"""Computes the minimal transaction that turns the actual NB rows into the desired rows.

A plan never modifies a foreign row (one without `ActualRow.owner` whose UUID is not desired), never removes a foreign
member from a set, and never contains a step that would make the server reject the whole transaction. A difference that
would require any of these is reported as a `Conflict` and skipped.

A row of a non-root table exists only while a parent's set contains it. It is inserted together with that reference, and
the server garbage-collects it when the reference is removed (RFC 7047 section 3.2, isRoot). Load balancers are in a
group's set but are root rows (ROOT_CHILD_TABLES), so they are deleted explicitly. Their groups are members of sets that
other clients may also use (MEMBER_SETS).
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from ovenbird.model.objects.kinds import KINDS, Key
from ovenbird.plan.northbound.compile import compile_object
from ovenbird.plan.northbound.dhcp import DHCP_LEASE_S, SERVER_ROUTE
from ovenbird.plan.northbound.edge_routers import SHARED_SWITCH_OPTIONS
from ovenbird.plan.northbound.network import RA_MAX_INTERVAL_S
from ovenbird.plan.northbound.view import (
    CHILD_SETS,
    MEMBER_SETS,
    NAME_SPACES,
    REFERENCES,
    ROOT_CHILD_TABLES,
    STRONG,
    TABLES,
    ActualRow,
    Holder,
    NbView,
)
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.mtu import CompileContext
from ovenbird.plan.objects.rows import Conflict, ConflictKind, Delete, Insert, Mutate, NbRow, Plan, Step, Update

IDS = "external_ids"
PREFIX = "ovenbird-"
"""The prefix of Ovenbird's keys in the external_ids of every row."""

MAC_BINDING_AGING = "mac_binding_age_threshold"

OWNED_KEYS: Mapping[tuple[str, str], frozenset[str]] = {
    ("Logical_Router", "options"): frozenset({"chassis", "ct-zone-limit"}),
    ("Logical_Router_Port", "options"): frozenset({"gateway_mtu", "gateway_mtu_bypass", "redirect-type"}),
    ("Logical_Router_Port", "ipv6_ra_configs"): frozenset({"address_mode", "send_periodic", "mtu", "rdnss"}),
    ("Logical_Switch_Port", "options"): frozenset(
        {
            "router-port",
            "arp_proxy",
            "nat-addresses",
            "network_name",
            "virtual-ip",
            "virtual-parents",
            "requested-chassis",
            "activation-strategy",
            "ct-zone-limit",
        }
    ),
    ("DHCP_Options", "options"): frozenset(
        {"server_id", "server_mac", "router", "mtu", "dns_server", "domain_name", "dhcpv6_stateless"}
    ),
    ("NAT", "options"): frozenset({"stateless"}),
    ("Load_Balancer", "options"): frozenset({"ct_flush"}),
}

DEFAULTS: Mapping[tuple[str, str], Mapping[str, str]] = {
    # Earlier versions wrote this threshold. No row wants it now, so it is removed, unlike an operator's own value.
    ("Logical_Router", "options"): {**SHARED_SWITCH_OPTIONS, MAC_BINDING_AGING: "30"},
    ("Logical_Router_Port", "ipv6_ra_configs"): {"max_interval": RA_MAX_INTERVAL_S},
    ("DHCP_Options", "options"): {"lease_time": str(DHCP_LEASE_S)},
}


def is_default(place: tuple[str, str], key: str, value: str) -> bool:
    """Whether a key that an operator may override has the value that Ovenbird gives it."""
    if (*place, key) == ("DHCP_Options", "options", "classless_static_route"):
        return bool(SERVER_ROUTE.fullmatch(value))
    return DEFAULTS.get(place, {}).get(key) == value


def merged(table: str, column: str, wanted: Mapping[str, str], have: Mapping[str, str]) -> Mapping[str, str]:
    """Return the desired keys of a map merged with the keys that other clients have set.

    A key in OWNED_KEYS reflects the desired state: it is reconciled, and removed when no longer needed. A key in
    DEFAULTS is written only if it is unset, so an operator can override it. A map that is in neither table is owned
    entirely, because its keys are themselves declared (such as a load balancer's `vips`).
    """
    place = (table, column)
    if column != IDS and place not in OWNED_KEYS:
        return wanted

    def is_theirs(key: str, value: str) -> bool:
        if column == IDS:
            return not key.startswith(PREFIX)
        return key not in OWNED_KEYS[place] and not is_default(place, key, value)

    return {**wanted, **{key: value for key, value in have.items() if is_theirs(key, value)}}


_TABLE_ORDER = {table: at for at, table in enumerate(TABLES)}


def diff(owners: Iterable[Key], desired: Mapping[Key, Sequence[NbRow]], actual: NbView) -> Plan:
    """Return the plan for the rows of these owners, leaving the rows of other owners unchanged.

    All rows of an owner without desired rows are removed. The result is deterministic.
    """
    keys = sorted(set(owners))
    return _Differ([row for key in keys for row in desired.get(key, ())], keys, actual).plan()


def audit(inventory: InventoryView, context: CompileContext, actual: NbView) -> Plan:
    """Compare all rows, to find missing or wrong rows and rows whose object no longer exists.

    The cost is proportional to the whole network, so this is not run for every change.
    """
    declared = {Key(kind, name) for kind in KINDS for name in inventory.of_kind(kind)}
    desired = {key: compile_object(key, inventory, context) for key in declared}
    return diff(declared.union(actual.owners()), desired, actual)


class _Differ:
    """One run of `diff`. Collects inserts, updates, mutations and deletes, and then orders them."""

    def __init__(self, wanted: list[NbRow], keys: Sequence[Key], actual: NbView) -> None:
        self._actual = actual
        self._keys = keys
        self._wanted = {row.uuid: row for row in wanted}
        self._conflicts: list[Conflict] = []
        self._inserts: dict[str, NbRow] = {}
        self._folded: dict[str, dict[str, list[str]]] = {}
        self._updates: list[Step] = []
        self._mutations: dict[Holder, tuple[set[str], set[str]]] = {}
        self._names: dict[tuple[str, str], NbRow] = {}
        self._obsolete: dict[str, ActualRow] = {}

    def plan(self) -> Plan:
        self._find_obsolete()
        for row in sorted(self._wanted.values(), key=lambda row: _TABLE_ORDER[row.table]):
            self._ensure_row(row)
        deletes = [self._remove(row) for row in self._obsolete.values()]
        return Plan(
            (*self._insert_steps(), *self._updates, *self._mutate_steps(), *(step for step in deletes if step)),
            tuple(self._conflicts),
        )

    # Obsolete rows.

    def _find_obsolete(self) -> None:
        marked = (row for key in self._keys for row in self._actual.rows_of(key) if row.uuid not in self._wanted)
        # Children first: whether a root row can be deleted depends on whether the rows that refer to it are deleted.
        obsolete = sorted(marked, key=lambda row: (row.table in CHILD_SETS, _TABLE_ORDER[row.table], row.uuid))
        for row in obsolete:
            if self._may_remove(row):
                self._obsolete[row.uuid] = row

    def _may_remove(self, row: ActualRow) -> bool:
        if row.table in ROOT_CHILD_TABLES:
            return True
        if row.table not in CHILD_SETS:
            foreign = [holder for holder in self._actual.holders(row.uuid) if not self._ours(holder)]
            if foreign:
                self._conflict(
                    ConflictKind.FOREIGN_HOLDER,
                    row,
                    f"is contained in {_describe_rows(foreign)}, which Ovenbird does not manage",
                )
            return not foreign
        children = [child for child in self._children(row) if child.owner is None and child.uuid not in self._wanted]
        if children:
            self._conflict(
                ConflictKind.FOREIGN_CHILDREN,
                row,
                f"cannot be deleted: it contains {_describe_rows(children)}, which Ovenbird does not manage",
            )
            return False
        users = [user for user in self._actual.referrers(row.uuid) if self._still_references(user, row)]
        if users:
            self._conflict(
                ConflictKind.FOREIGN_HOLDER, row, f"cannot be deleted: it is used by {_describe_rows(users)}"
            )
        return not users

    def _still_references(self, user: Holder, row: ActualRow) -> bool:
        """Whether `user` will still have a reference that prevents deleting `row` after this plan."""
        if user.column in MEMBER_SETS.get(user.table, ()):
            return not self._ours(user)
        if user.column not in STRONG:
            return False
        wanted = self._wanted.get(user.uuid)
        return wanted.columns.get(user.column) == row.uuid if wanted else user.uuid not in self._obsolete

    def _children(self, row: ActualRow) -> Iterator[ActualRow]:
        for column, table in CHILD_SETS[row.table].items():
            for uuid in sorted(row.columns.get(column, ())):
                if child := self._actual.row(table, uuid):
                    yield child

    def _remove(self, row: ActualRow) -> Delete | None:
        for user in self._actual.referrers(row.uuid):
            if user.column in MEMBER_SETS.get(user.table, ()) and user.uuid not in self._obsolete:
                self._mutation(user)[1].add(row.uuid)
        for place in self._actual.lists(row.uuid):
            # ovsdb-server keeps a weak reference to a deleted row if the transaction also removes another from that
            # set. If it does drop a DNS record's, ovn-northd 25.03 misses the change.
            if place.uuid not in self._obsolete and self._ours(place):
                self._mutation(place)[1].add(row.uuid)
        if row.table in CHILD_SETS or row.table in ROOT_CHILD_TABLES:
            return Delete(row.table, row.uuid, f"{row.owner} no longer needs it")
        for holder in self._actual.holders(row.uuid):
            if holder.uuid not in self._obsolete:
                self._mutation(holder)[1].add(row.uuid)
        # The server counts references before garbage collection, so those of a row that will be collected still count.
        held = [column for column in REFERENCES.get(row.table, ()) if row.columns.get(column) in self._obsolete]
        if dropped := {column: None for column in held if column in STRONG}:
            self._updates.append(Update(row.table, row.uuid, dropped, f"{row.owner} no longer needs it"))
        return None

    # Desired rows.

    def _ensure_row(self, row: NbRow) -> None:
        current = self._actual.row(row.table, row.uuid)
        if not self._name_is_free(row, current) or not self._references_exist(row):
            return
        if row.parent and not self._exists(row.parent.table, row.parent.uuid):
            self._conflict(
                ConflictKind.MISSING_ROW, row, f"needs {row.parent.table} {row.parent.uuid}, which does not exist"
            )
            return
        if current is None:
            self._inserts[row.uuid] = row
        elif changed := self._changed(row, current.columns):
            reason = f"{row.owner}: {', '.join(changed)}"
            maps = {name: current.columns.get(name) or {} for name, new in changed.items() if isinstance(new, Mapping)}
            self._updates.append(Update(row.table, row.uuid, changed, reason, maps))
        if row.parent:
            self._ensure_parent(row, Holder(row.parent.table, row.parent.uuid, row.parent.column))
        self._ensure_listed(row)
        for column, members in row.members.items():
            self._ensure_members(row, column, members)

    def _changed(self, row: NbRow, current: Mapping[str, Any]) -> dict[str, Any]:
        changed = _changed(row, current)
        for column, default in self._actual.defaults.get(row.table, {}).items():
            if column not in row.columns and current.get(column, default) != default:
                changed[column] = default
        if "copp" in changed and (other := self._actual.row("Copp", current["copp"])) and not other.owner:
            del changed["copp"]  # an operator's own policy
        return changed

    def _ensure_listed(self, row: NbRow) -> None:
        """Ensure that the row is in the sets of `row.listed` and in no other such set that Ovenbird owns."""
        wanted = {Holder(place.table, place.uuid, place.column) for place in row.listed}
        have = set(self._actual.lists(row.uuid))  # a new row can inherit the references to its predecessor
        for place in sorted(wanted - have):
            if place.uuid in self._inserts:
                self._folded.setdefault(place.uuid, {}).setdefault(place.column, []).append(row.uuid)
            else:
                self._mutation(place)[0].add(row.uuid)
        for place in sorted(have - wanted):
            if place.uuid not in self._obsolete and self._ours(place):
                self._mutation(place)[1].add(row.uuid)

    def _ensure_members(self, row: NbRow, column: str, members: frozenset[str]) -> None:
        """Ensure that a shared set contains these members and no other rows that Ovenbird owns."""
        table = MEMBER_SETS[row.table][column]
        for missing in sorted(uuid for uuid in members if not self._exists(table, uuid)):
            self._conflict(ConflictKind.MISSING_ROW, row, f"needs {table} {missing} for {column}, which does not exist")
        there = {uuid for uuid in members if self._exists(table, uuid)}
        current = self._actual.row(row.table, row.uuid)
        if current is None:
            if there:
                self._folded.setdefault(row.uuid, {})[column] = sorted(there)
            return
        have: frozenset[str] = current.columns.get(column, frozenset())
        others = (self._actual.row(table, uuid) for uuid in have - members)
        surplus = {other.uuid for other in others if other and other.owner}
        if there - have or surplus:
            added, removed = self._mutation(Holder(row.table, row.uuid, column))
            added |= there - have
            removed |= surplus

    def _name_is_free(self, row: NbRow, current: ActualRow | None) -> bool:
        space = NAME_SPACES.get(row.table)
        if space is None:
            return True
        name = row.columns["name"]
        rival: NbRow | ActualRow | None = self._names.setdefault((space, name), row)
        if rival is row:
            if current and current.columns.get("name") == name:
                return True
            others = self._actual.named(row.table, name)
            rival = next((other for other in others if other.uuid != row.uuid and self._keeps_name(other)), None)
        if rival is None:
            return True
        is_foreign = isinstance(rival, ActualRow) and rival.owner is None
        hint = "; Ovenbird does not manage that row, so delete it or declare another name" if is_foreign else ""
        taken = f"cannot be named {name!r}: {_describe_rows([rival])} already has that name{hint}"
        self._conflict(ConflictKind.NAME_TAKEN, row, taken)
        return False

    def _keeps_name(self, other: ActualRow) -> bool:
        wanted = self._wanted.get(other.uuid)
        return other.uuid not in self._obsolete and (wanted is None or wanted.columns["name"] == other.columns["name"])

    def _references_exist(self, row: NbRow) -> bool:
        for column, table in REFERENCES.get(row.table, {}).items():
            target = row.columns.get(column)
            if target and not self._exists(table, target):
                self._conflict(
                    ConflictKind.MISSING_ROW, row, f"needs {table} {target} for {column}, which does not exist"
                )
                return False
        # A port that is created without its security groups would be unprotected.
        if missing := sorted(
            f"{place.table} {place.uuid}" for place in row.listed if not self._exists(place.table, place.uuid)
        ):
            self._conflict(ConflictKind.MISSING_ROW, row, f"needs {missing[0]}, which does not exist")
            return False
        return True

    def _exists(self, table: str, uuid: str) -> bool:
        """Whether a row will exist after this plan."""
        if uuid in self._inserts:
            return True
        return uuid not in self._obsolete and self._actual.row(table, uuid) is not None

    def _ensure_parent(self, row: NbRow, place: Holder) -> None:
        """Ensure that the row is in its parent's set and in no other set that Ovenbird owns."""
        holders = [] if row.uuid in self._inserts else list(self._actual.holders(row.uuid))
        if place.uuid in self._inserts:
            self._folded.setdefault(place.uuid, {}).setdefault(place.column, []).append(row.uuid)
        elif place not in holders:
            self._mutation(place)[0].add(row.uuid)
        for holder in holders:
            if holder == place or holder.uuid in self._obsolete:
                continue
            if self._ours(holder):
                self._mutation(holder)[1].add(row.uuid)
            else:
                self._conflict(
                    ConflictKind.FOREIGN_HOLDER,
                    row,
                    f"is also contained in {_describe_rows([holder])}, which Ovenbird does not manage",
                )

    def _ours(self, holder: Holder) -> bool:
        if holder.uuid in self._wanted:
            return True
        row = self._actual.row(holder.table, holder.uuid)
        return row is not None and row.owner is not None

    # Steps.

    def _mutation(self, holder: Holder) -> tuple[set[str], set[str]]:
        return self._mutations.setdefault(holder, (set(), set()))

    def _insert_steps(self) -> Iterator[Insert]:
        for uuid, row in self._inserts.items():
            columns = row.columns
            if folded := self._folded.get(uuid):
                columns = {**columns, **{column: frozenset(members) for column, members in folded.items()}}
            yield Insert(row.table, uuid, columns, f"{row.owner} needs it")

    def _mutate_steps(self) -> Iterator[Mutate]:
        for holder in sorted(self._mutations, key=lambda holder: (_TABLE_ORDER[holder.table], *holder)):
            added, removed = self._mutations[holder]
            yield Mutate(
                holder.table,
                holder.uuid,
                holder.column,
                frozenset(added),
                frozenset(removed),
                f"add {len(added)}, remove {len(removed)}",
            )

    def _conflict(self, kind: ConflictKind, row: NbRow | ActualRow, detail: str) -> None:
        owner = row.owner or Key("", "")
        name = row.columns.get("name", row.uuid)
        self._conflicts.append(Conflict(kind, owner, row.table, row.uuid, f"{row.table} {name} {detail}"))


def _changed(row: NbRow, current: Mapping[str, Any]) -> dict[str, Any]:
    """Return the columns to write, preserving foreign keys in maps."""
    changed = {}
    for column, wanted in row.columns.items():
        have = current.get(column)
        if have == wanted or (not have and not wanted):
            continue
        value = merged(row.table, column, wanted, have) if have and isinstance(wanted, Mapping) else wanted
        if have != value:
            changed[column] = value
    return changed


def _describe_rows(rows: Sequence[NbRow | ActualRow | Holder]) -> str:
    """Format up to three rows for a message, by table and UUID."""
    texts = [f"{row.table} {_label(row)}" for row in rows[:3]]
    return ", ".join(texts) + (f" and {len(rows) - 3} more" if len(rows) > 3 else "")


def _label(row: NbRow | ActualRow | Holder) -> str:
    return row.uuid if isinstance(row, Holder) else f"{row.uuid} (of {row.owner})" if row.owner else row.uuid
