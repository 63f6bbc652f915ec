"""Plans the restore of a backup's foreign NB rows, with their UUIDs. Pure.

A restore never deletes a row, and never takes a member out of a set of references, so whatever another system has
created since the backup stays. Rows of declared objects come from the controller; only their references to foreign rows
are restored here (docs/adr/0043-restoring-foreign-rows.md).
"""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ovenbird.model.cluster import BFD_KEYS
from ovenbird.model.errors import Problem
from ovenbird.model.problems import first_few
from ovenbird.model.versions import is_older
from ovenbird.plan.adoption.inventory import DIGEST_KEY
from ovenbird.plan.capabilities import Capabilities
from ovenbird.plan.election.leadership import CONTROL_UUID
from ovenbird.plan.gateways.foreign.lists import PRIORITY_KEY, Member
from ovenbird.plan.raft.election_timer import NORTHD_PROBE, has_foreign_northd_probe
from ovenbird.plan.transfer import nb_import
from ovenbird.plan.transfer.nb_batches import (
    BATCH_ROWS,
    NETWORK_TABLES,
    PORT_TABLES,
    Link,
    Operation,
    batches,
    insertion_order,
    key_type,
    link_operations,
    on_row,
    without_links,
)
from ovenbird.plan.transfer.nb_import import SERVER_TABLES, Content, Row, links, owner, pairs

GLOBAL = "NB_Global"
RESTORING_KEY = "ovenbird-restoring"
"""external_ids key while a new NB has only a part of the rows: the UUID of the backup's NB_Global."""
MAC_PREFIX = "mac_prefix"
_MAC_OPTIONS = frozenset({MAC_PREFIX, "svc_monitor_mac"})
"""A new ovn-northd chooses these at random, and would then give every dynamic port another MAC address."""
_LOCAL_OPTIONS = frozenset({*BFD_KEYS, "max_tunid", "northd_internal_version"})
"""These describe the running cluster. The controller and ovn-northd write them."""


@dataclass(frozen=True, slots=True)
class Settings:
    """The operations on NB_Global, and the names of what they write."""

    operations: tuple[Mapping[str, Any], ...]
    names: tuple[str, ...]


def global_options(content: Content) -> dict[str, str]:
    """Return `NB_Global.options`."""
    return pairs(_global_row(content), "options")


def restored_settings(backup: Content, ours: Content, *, replaces: bool, has_macs: bool) -> Settings:
    """Return the settings that are missing, and with `replaces` those that differ too.

    `has_macs` means that existing ports may depend on this NB's own MAC prefix.
    """
    old, now = _global_row(backup), _global_row(ours)
    kept = _LOCAL_OPTIONS | (_MAC_OPTIONS if has_macs else frozenset())
    if not has_foreign_northd_probe(pairs(old, "options")):
        kept |= {NORTHD_PROBE}
    columns = {name: old[name] for name in ("name", "ipsec") if _is_written(name, old, now, replaces)}
    names, mutations = list(columns), list[Any]()
    for column in ("options", "external_ids"):
        before, present = pairs(old, column), pairs(now, column)
        keys = [key for key in before if _is_written(key, before, present, replaces) and key not in kept]
        if keys := [key for key in keys if key == DIGEST_KEY or not key.startswith("ovenbird-")]:
            names += [f"{column}:{key}" for key in keys]
            mutations.append([column, "delete", ["set", keys]])
            mutations.append([column, "insert", ["map", [[key, before[key]] for key in keys]]])
    operations: list[Mapping[str, Any]] = []
    if names and not ours.rows.get(GLOBAL):
        operations.append({"op": "insert", "table": GLOBAL, "row": {}})
    if columns:
        operations.append({"op": "update", "table": GLOBAL, "where": [], "row": columns})
    if mutations:
        operations.append({"op": "mutate", "table": GLOBAL, "where": [], "mutations": mutations})
    return Settings(tuple(operations), tuple(names))


def is_unfinished(backup: Content, ours: Content) -> bool:
    """Whether a restore of this NB's backup into a new NB was interrupted between its transactions."""
    return pairs(_global_row(ours), "external_ids").get(RESTORING_KEY) == _identity(backup)


def marking(backup: Content) -> tuple[list[Mapping[str, Any]], list[Mapping[str, Any]]]:
    """Return the operations that set `RESTORING_KEY`, and those that remove it."""
    row = {"op": "mutate", "table": GLOBAL, "where": []}
    remove = {**row, "mutations": [["external_ids", "delete", ["set", [RESTORING_KEY]]]]}
    insert = {**row, "mutations": [["external_ids", "insert", ["map", [[RESTORING_KEY, _identity(backup)]]]]]}
    return [remove, insert], [remove]


def _identity(content: Content) -> str:
    return next(iter(content.rows.get(GLOBAL, ())), "")


def _global_row(content: Content) -> Row:
    return next(iter(content.rows.get(GLOBAL, {}).values()), {})


def _is_written(key: str, old: Mapping[str, Any], now: Mapping[str, Any], replaces: bool) -> bool:
    return key in old and (key not in now or (replaces and now[key] != old[key]))


_GATEWAY_TABLES = ("Gateway_Chassis", "HA_Chassis")
_STATUS_COLUMNS = frozenset({"up", "status", "dynamic_addresses", "ipv6_prefix"})
"""ovn-northd writes these."""
_DEFAULTS = {"string": "", "integer": 0, "real": 0, "boolean": False}


@dataclass(frozen=True, slots=True)
class RowChange:
    """A row that is missing, or that differs from the backup in some columns."""

    table: str
    uuid: str
    name: str
    columns: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class RestorePlan:
    """The transactions of a restore, with a summary."""

    transactions: tuple[Sequence[Operation], ...]
    missing: tuple[RowChange, ...]
    changed: tuple[RowChange, ...]
    unchanged: int
    settings: tuple[str, ...]
    """What is written to NB_Global, such as `options:mac_prefix`."""
    problems: tuple[Problem, ...]
    """If there are any, the transactions must not be sent."""
    warnings: tuple[Problem, ...]


def foreign_rows(content: Content) -> dict[str, Row]:
    """Return the rows that neither Ovenbird nor the database server has created, by UUID."""
    return {
        uuid: row
        for table, uuid, row in content.each()
        if table not in SERVER_TABLES and uuid != CONTROL_UUID and owner(table, uuid, row) is None
    }


def has_foreign_networks(content: Content) -> bool:
    """Whether another system has switches or routers in this NB."""
    rows = ((table, uuid, row) for table in NETWORK_TABLES for uuid, row in content.rows.get(table, {}).items())
    return any(owner(*each) is None for each in rows)


def is_same_database(backup: Content, ours: Content) -> bool:
    """Whether the backup was made of this NB. Recoveries and conversions keep the UUID of NB_Global."""
    return any(uuid in ours.tables for uuid in backup.rows.get(GLOBAL, ()))


def is_continued(backup: Content, ours: Content) -> bool:
    """Whether this NB is the backup's, or has received its rows before."""
    return is_same_database(backup, ours) or any(uuid in ours.tables for uuid in foreign_rows(backup))


def is_new_database(backup: Content, ours: Content) -> bool:
    """Whether this NB replaces a lost one, so that nobody can have deleted a missing row on purpose."""
    return is_unfinished(backup, ours) or not (has_foreign_networks(ours) or is_continued(backup, ours))


def plan_restore(backup: Content, ours: Content, *, overwrite: bool, expects_declared: bool) -> RestorePlan:
    """Return the plan. `expects_declared` assumes that the rows of the backup's declared objects will be back."""
    is_new = is_new_database(backup, ours)
    settings = restored_settings(backup, ours, replaces=overwrite or is_new, has_macs=has_foreign_networks(ours))
    keeps_macs = f"options:{MAC_PREFIX}" in settings.names or _mac_prefix(backup) == _mac_prefix(ours)
    foreign = {uuid: _adapted(backup, ours, uuid, row, keeps_macs) for uuid, row in foreign_rows(backup).items()}
    here = ours.tables.keys() | (backup.tables.keys() - foreign.keys() if expects_declared else ())
    groups = insertion_order(backup, foreign.keys() - here, here)
    available = here.union(*groups)
    foreign = {uuid: _only_links_to(row, available) for uuid, row in foreign.items()}
    coming = {uuid: foreign[uuid] for group in groups for uuid in group}
    written, added, changed, updates = dict(coming), list[Link](), list[RowChange](), list[Operation]()
    for uuid in (uuid for uuid, table in backup.tables.items() if uuid in ours.tables and table not in SERVER_TABLES):
        lost = list(_lost_links(backup, ours, uuid, foreign, available))
        # A reference to a missing row comes back with that row, and is no change of its own.
        new, old = [each for each in lost if each.target in coming], [each for each in lost if each.target in here]
        values = dict(_old_values(backup, ours, uuid, foreign[uuid])) if uuid in foreign else {}
        values = {column: values[column] for column in values.keys() - {each.column for each in new}}
        added += new
        if columns := {*values, *(each.column for each in old)}:
            changed.append(_change(backup, uuid, tuple(sorted(columns))))
        if overwrite and values:
            updates.append({"op": "update", **on_row(backup, uuid), "row": values})
            written[uuid] = {**ours.rows[backup.tables[uuid]][uuid], **values}
        if overwrite:
            updates += link_operations(backup, (each for each in old if each.column not in values))
    steps = list(batches(backup, groups, coming, added))
    return RestorePlan(
        transactions=_transactions(backup, ours, steps, updates, settings.operations),
        missing=tuple(_change(backup, uuid) for uuid in coming),
        changed=tuple(changed),
        unchanged=len((foreign.keys() & ours.tables.keys()) - {each.uuid for each in changed}),
        settings=settings.names,
        problems=tuple(_problems(backup, ours, written)),
        warnings=(*_without_objects(backup, foreign, available), *_obsolete(backup, ours, coming)),
    )


def _transactions(
    backup: Content, ours: Content, inserts: list[list[Operation]], updates: list[Operation], first: Iterable[Operation]
) -> tuple[Sequence[Operation], ...]:
    """Return one transaction if the restore is small. Otherwise a new NB is marked until the last one."""
    steps = inserts or [[]]
    steps[-1] += updates[:BATCH_ROWS]
    steps += [updates[at : at + BATCH_ROWS] for at in range(BATCH_ROWS, len(updates), BATCH_ROWS)]
    is_marked = is_unfinished(backup, ours) or (len(steps) > 1 and is_new_database(backup, ours))
    begin, end = marking(backup) if is_marked else ((), ())
    steps[0][:0] = [*first, *begin]
    steps[-1] += end
    return tuple(filter(None, steps))


def _mac_prefix(content: Content) -> str:
    return global_options(content).get(MAC_PREFIX, "")


def _change(backup: Content, uuid: str, columns: tuple[str, ...] = ()) -> RowChange:
    table = backup.tables[uuid]
    name = backup.rows[table][uuid].get("name")
    return RowChange(table, uuid, name if name and isinstance(name, str) else uuid, columns)


def _adapted(backup: Content, ours: Content, uuid: str, row: Row, keeps_macs: bool) -> Row:
    """Return a row as this NB needs it. As in an upgrade, columns that OVN has removed since are dropped."""
    table = backup.tables[uuid]
    if backup.version != ours.version:
        if is_older(backup.version, ours.version) and table in ours.schema["tables"]:
            row = {column: value for column, value in row.items() if column in _columns(ours, table)}
        if table == "Logical_Switch_Port" and Capabilities(ours.version).needs_tag_request:
            row = nb_import.with_tag_request(row)
    return nb_import.with_mac(row) if table == "Logical_Switch_Port" and not keeps_macs else row


def _columns(content: Content, table: str) -> Mapping[str, Any]:
    columns: Mapping[str, Any] = content.schema["tables"].get(table, {}).get("columns", {})
    return columns


def _only_links_to(row: Row, available: Container[str]) -> Row:
    return without_links(row, {target for _, target in links(row) if target not in available})


def _lost_links(
    backup: Content, ours: Content, uuid: str, foreign: Container[str], available: Container[str]
) -> Iterator[Link]:
    """Yield the references that an existing row has lost and has room for."""
    table = backup.tables[uuid]
    present = ours.rows[table][uuid]
    has = set(links(present))
    for column, target in links(backup.rows[table][uuid]):
        if (column, target) in has or target not in available or not (uuid in foreign or target in foreign):
            continue
        is_moved = table in NETWORK_TABLES and ours.tables.get(target) in PORT_TABLES  # a port has only one parent
        has_room = column not in present or nb_import.holds_many(ours, table, column)
        if has_room and not is_moved and column in _columns(ours, table):
            yield Link(uuid, column, target)


def _old_values(backup: Content, ours: Content, uuid: str, row: Row) -> Iterator[tuple[str, Any]]:
    """Yield the backup's value of each column that differs now, except for sets of references."""
    table = backup.tables[uuid]
    present = ours.rows[table][uuid]
    if table in _GATEWAY_TABLES:
        row, present = _as_its_owner_wrote(row), _as_its_owner_wrote(present)
    if row == present:
        return
    for column in (row.keys() | present.keys() & _columns(backup, table).keys()) - _STATUS_COLUMNS:
        if column not in _columns(ours, table):
            yield column, row[column]  # reported as unsupported
        elif key_type(ours, table, column)["type"] != "uuid" or not nb_import.holds_many(ours, table, column):
            default = _default(ours, table, column)
            if row.get(column, default) != present.get(column, default):
                yield column, row.get(column, default)


def _as_its_owner_wrote(row: Row) -> Row:
    """Return a row of a gateway list without Ovenbird's edits, which are no change by its owner."""
    ids = pairs(row, "external_ids")
    name, priority, mark = row.get("chassis_name", ""), row.get("priority", 0), ids.pop(PRIORITY_KEY, "")
    member = Member(table="", uuid="", host="", chassis_name=name, priority=priority, mark=mark)
    others = ["map", [list(pair) for pair in ids.items()]]
    return {**row, "chassis_name": member.chassis, "priority": member.owner_priority, "external_ids": others}


def _default(content: Content, table: str, column: str) -> Any:
    """Return the value of a column that a row omits (RFC 7047 section 5.2.1)."""
    kind = _columns(content, table)[column]["type"]
    if isinstance(kind, dict) and kind.get("min", 1) == 0:
        return ["map" if "value" in kind else "set", []]
    return _DEFAULTS.get(key_type(content, table, column)["type"])


def _problems(backup: Content, ours: Content, written: Mapping[str, Row]) -> Iterator[Problem]:
    """Yield what the local schema cannot store, and the names that other rows have taken since the backup."""
    wanted: dict[str, dict[str, Row]] = {}
    for uuid, row in written.items():
        wanted.setdefault(backup.tables[uuid], {})[uuid] = row
    rows = Content(ours.schema, wanted)
    yield from nb_import.unsupported(rows, hint=f"install the OVN version of the backup, with schema {backup.version}")
    others = {
        table: {uuid: row for uuid, row in found.items() if uuid not in written and not _had_name(backup, uuid, row)}
        for table, found in ours.rows.items()
    }
    yield from nb_import.name_conflicts(rows, Content(ours.schema, others), hint="delete or rename the newer one")


def _had_name(backup: Content, uuid: str, row: Row) -> bool:
    """Whether a switch or router had its name in the backup too. OVN lets several of them have the same."""
    table = backup.tables.get(uuid, "")
    return table in NETWORK_TABLES and backup.rows[table][uuid].get("name") == row.get("name")


def _without_objects(backup: Content, foreign: Mapping[str, Row], available: Container[str]) -> Iterator[Problem]:
    """Yield a warning for each declared object whose rows are gone, although foreign rows depend on them."""
    dependent: dict[str, list[str]] = {}
    for _, uuid, row in backup.each():
        for _, target in links(row):
            own, other = (target, uuid) if uuid in foreign else (uuid, target)
            if other in foreign and own not in foreign and own not in available and own in backup.tables:
                table, change = backup.tables[own], _change(backup, other)
                by = owner(table, own, backup.rows[table][own])
                dependent.setdefault(str(by), []).append(f"{change.table}/{change.name}")
    for key, rows in sorted(dependent.items()):
        kind, _, name = key.partition("/")
        yield Problem(
            message=f"lacks the NB rows that it had in the backup, so {first_few(rows)} cannot be linked to it",
            kind=kind,
            name=name,
            hint="declare it as it was, and repeat the restore with `--foreign-rows overwrite`",
        )


def _obsolete(backup: Content, ours: Content, coming: Container[str]) -> Iterator[Problem]:
    if is_older(backup.version, ours.version):
        used = {(table, column) for table, uuid, row in backup.each() if uuid in coming for column in row}
        for table, column in sorted(used):
            if table in ours.schema["tables"] and column not in _columns(ours, table):
                message = f"is left out: NB schema {ours.version} no longer has this column"
                yield Problem(message=message, kind="NB", name=f"{table}.{column}")
