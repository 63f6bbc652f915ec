"""Splits the insertion of many NB rows into transactions that a Raft leader commits within its election timer. Pure.

A row that is not in a root table must arrive together with a reference to it. Switches and routers come last, so that a
port never exists without the ACLs of its port groups.
"""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from ovenbird.plan.transfer.nb_import import Content, Row, links

NETWORK_TABLES = ("Logical_Switch", "Logical_Router")
PORT_TABLES = ("Logical_Switch_Port", "Logical_Router_Port")
BATCH_ROWS = 500

Operation = Mapping[str, Any]


class Link(NamedTuple):
    """A reference in a row's column."""

    uuid: str
    column: str
    target: str


def key_type(content: Content, table: str, column: str) -> Mapping[str, Any]:
    """Return the base type of a column's values, or of its keys if it is a map."""
    kind = content.schema["tables"][table]["columns"][column]["type"]
    key = kind["key"] if isinstance(kind, dict) else kind
    return key if isinstance(key, dict) else {"type": key}


def insertion_order(backup: Content, missing: set[str], here: Container[str]) -> list[list[str]]:
    """Return the missing rows that the server would keep, in groups that must not be split."""
    groups: list[list[str]] = []
    left = set(missing)

    def add(uuid: str, group: list[str] | None) -> None:
        left.remove(uuid)
        if group is None or backup.tables[uuid] in PORT_TABLES:
            groups.append(group := [])
        group.append(uuid)
        for child in _held(backup, uuid, left):
            add(child, group)

    for uuid in sorted(backup.tables, key=lambda uuid: backup.tables[uuid] in (*NETWORK_TABLES, *PORT_TABLES)):
        if uuid in here:
            for child in _held(backup, uuid, left):
                add(child, None)
        elif uuid in left and _is_root(backup, uuid):
            add(uuid, None)
    return groups


def _is_root(content: Content, uuid: str) -> bool:
    return bool(content.schema["tables"][content.tables[uuid]].get("isRoot"))


def _held(content: Content, uuid: str, among: Container[str]) -> Iterator[str]:
    """Yield the rows that exist only as long as a row like this one refers to them."""
    table = content.tables[uuid]
    for column, target in links(content.rows[table][uuid]):
        if (
            target in among
            and not _is_root(content, target)
            and key_type(content, table, column).get("refType") != "weak"
        ):
            yield target


def batches(
    backup: Content, groups: Iterable[Sequence[str]], rows: Mapping[str, Row], added: Iterable[Link]
) -> Iterator[list[Operation]]:
    """Yield the transactions that insert `rows`. `added` are the references to them from existing rows."""
    pending, waiting = set(rows), dict[str, list[Link]]()
    for link in added:
        waiting.setdefault(link.target, []).append(link)
    for batch in _packed(groups):
        pending.difference_update(batch)
        operations: list[Operation] = []
        for uuid in batch:
            later = [Link(uuid, column, target) for column, target in links(rows[uuid]) if target in pending]
            for link in later:
                waiting.setdefault(link.target, []).append(link)
            row = without_links(rows[uuid], {link.target for link in later})
            operations.append({"op": "insert", "table": backup.tables[uuid], "uuid": uuid, "row": row})
        yield [*operations, *link_operations(backup, (link for uuid in batch for link in waiting.pop(uuid, ())))]


def _packed(groups: Iterable[Sequence[str]]) -> Iterator[list[str]]:
    batch: list[str] = []
    for group in groups:
        batch += group
        if len(batch) >= BATCH_ROWS:
            yield batch
            batch = []
    if batch:
        yield batch


def without_links(row: Row, dropped: set[str]) -> Row:
    """Return a row without its references to these rows."""
    if not dropped:
        return row
    kept: dict[str, list[str]] = {column: [] for column, target in links(row) if target in dropped}
    for column, target in links(row):
        if column in kept and target not in dropped:
            kept[column].append(target)
    return {**row, **{column: _references(targets) for column, targets in kept.items()}}


def link_operations(backup: Content, added: Iterable[Link]) -> Iterator[Operation]:
    """Yield the mutations that add references to existing rows."""
    members: dict[tuple[str, str], list[str]] = {}
    for link in added:
        members.setdefault((link.uuid, link.column), []).append(link.target)
    for (uuid, column), targets in members.items():
        yield {"op": "mutate", **on_row(backup, uuid), "mutations": [[column, "insert", _references(targets)]]}


def on_row(backup: Content, uuid: str) -> Operation:
    """Return the members of an operation that select one row."""
    return {"table": backup.tables[uuid], "where": [["_uuid", "==", ["uuid", uuid]]]}


def _references(targets: list[str]) -> list[Any]:
    return ["set", [["uuid", target] for target in targets]]
