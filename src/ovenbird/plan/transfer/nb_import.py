"""Decides which rows of another NB come into ours, as they are and with their UUIDs, or why none can. Pure.

Values stay in wire form (RFC 7047 section 5.1): nothing here needs to know what OVN means by them, and what this
version has never heard of comes along. Rows that are here already are never changed; rows that Ovenbird made elsewhere
are left out, because this cluster's controller would take them for its own and delete them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

from ovenbird.model.errors import Problem, Refused
from ovenbird.model.objects import Key
from ovenbird.plan.capabilities import Capabilities
from ovenbird.plan.election.controller_election import CONTROL_UUID
from ovenbird.plan.northbound.view import ActualRow
from ovenbird.plan.transfer.foreign_names import Claim, claims

Row = Mapping[str, Any]
"""Column -> value in wire form; columns that have their default are not there."""

SERVER_TABLES = frozenset({"NB_Global", "Connection", "SSL"})
"""Tables about a database's server and its northd, not about networks: each cluster keeps its own."""


@dataclass(frozen=True)
class Content:
    """All that a database holds."""

    schema: Mapping[str, Any]
    """As RFC 7047 section 3.2 writes it."""
    rows: Mapping[str, Mapping[str, Row]]
    """Table -> UUID -> row."""

    @property
    def version(self) -> str:
        """Version of the schema."""
        return str(self.schema.get("version", ""))

    @cached_property
    def tables(self) -> Mapping[str, str]:
        """The table of each row, by UUID."""
        return {uuid: table for table, rows in self.rows.items() for uuid in rows}

    def each(self) -> Iterator[tuple[str, str, Row]]:
        """Yield every row with its table and UUID."""
        for table, rows in self.rows.items():
            for uuid, row in rows.items():
                yield table, uuid, row


@dataclass(frozen=True, slots=True, kw_only=True)
class ImportPlan:
    """What a transaction would do."""

    operations: tuple[Mapping[str, Any], ...]
    """Empty when everything is here."""
    coming: Mapping[str, int]
    """Table -> number of rows."""
    here: int
    """Rows that are here already and stay as they are."""
    left_out: int
    """Rows that Ovenbird made elsewhere."""
    names: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Names of the switches and routers that come."""


def plan_import(theirs: Content, ours: Content) -> ImportPlan:
    """Return what to do. Raises `Refused` with everything that is in the way."""
    coming: dict[str, dict[str, Row]] = {}
    here = left_out = 0
    for table, uuid, row in theirs.each():
        if table in SERVER_TABLES or uuid == CONTROL_UUID:
            continue
        if owner(table, uuid, row) is not None:
            left_out += 1
        elif uuid in ours.rows.get(table, {}):
            here += 1
        else:
            coming.setdefault(table, {})[uuid] = _port(row, ours) if table == "Logical_Switch_Port" else row
    wanted = Content(ours.schema, coming)
    hung = tuple(_link_operations(theirs, ours, wanted))
    problems = [*_unsupported(wanted), *_name_conflicts(wanted, ours), *_missing_objects(theirs, ours, wanted)]
    if problems:
        raise Refused(
            f"{len(problems)} {'thing is' if len(problems) == 1 else 'things are'} in the way; nothing was changed",
            code="cannot_import",
            problems=problems,
        )
    inserts = ({"op": "insert", "table": table, "uuid": uuid, "row": row} for table, uuid, row in wanted.each())
    return ImportPlan(
        operations=(*inserts, *hung),
        coming={table: len(rows) for table, rows in sorted(coming.items())},
        here=here,
        left_out=left_out,
        names={table: _names(coming.get(table, {})) for table in ("Logical_Switch", "Logical_Router")},
    )


def owner(table: str, uuid: str, row: Row) -> Key | None:
    """Return the declared object that a row was made for, in this cluster or another; None for rows of others."""
    return ActualRow(table, uuid, {"name": row.get("name", ""), "external_ids": pairs(row, "external_ids")}).owner


def pairs(row: Row, column: str) -> dict[str, str]:
    """Return a map column as a dict."""
    return dict(row[column][1]) if column in row else {}


def _names(rows: Mapping[str, Row]) -> tuple[str, ...]:
    return tuple(sorted(row.get("name", "") or uuid for uuid, row in rows.items()))


def _port(row: Row, ours: Content) -> Row:
    """Return a switch port with what our ovn-northd would otherwise change."""
    return _with_mac(_with_tag_request(row) if Capabilities(ours.version).needs_tag_request else row)


def _with_tag_request(row: Row) -> Row:
    """Request the VLAN tag that a port has. Only where needed: a request overrides later writes to `tag`."""
    request = _atoms(row["tag_request"]) if "tag_request" in row else []
    is_requested = any(request) or (request and row.get("parent_name"))  # 0 asks for any free tag of the parent
    return {**row, "tag_request": row["tag"]} if "tag" in row and not is_requested else row


def _with_mac(row: Row) -> Row:
    """Have a port keep the MAC address that its northd chose: ours would choose another one, with its own prefix."""
    mac = row.get("dynamic_addresses", "").partition(" ")[0]
    if not mac or "addresses" not in row:
        return row
    match row["addresses"]:
        case ["set", [*texts]]:
            return {**row, "addresses": ["set", [_fixed(text, mac) for text in texts]]}
        case text:
            return {**row, "addresses": _fixed(text, mac)}


def _fixed(address: str, mac: str) -> str:
    """Return "dynamic" with the MAC address, and "dynamic IP" as "MAC IP" (ovn-nb(5), addresses of a port)."""
    first, _, rest = address.partition(" ")
    return f"{mac} {rest or first}" if first == "dynamic" else address


def links(row: Row) -> Iterator[tuple[str, str]]:
    """Yield the rows that a row refers to, with the column."""
    for column, value in row.items():
        for uuid in _uuids(value):
            yield column, uuid


def _uuids(value: Any) -> Iterator[str]:
    match value:
        case ["uuid", str() as uuid]:
            yield uuid
        case ["set", list() as members]:
            for member in members:
                yield from _uuids(member)


def _link_operations(theirs: Content, ours: Content, wanted: Content) -> Iterator[dict[str, Any]]:
    """Yield what puts rows that come into the sets of rows that are here, where they were in the same ones there."""
    for table, uuid, row in theirs.each():
        present = ours.rows.get(table, {}).get(uuid)
        if present is None or table in SERVER_TABLES:
            continue
        missing: dict[str, list[str]] = {}
        for column, target in links(row):
            if target in wanted.tables and (column not in present or _holds_many(ours, table, column)):
                missing.setdefault(column, []).append(target)
        for column, targets in missing.items():
            members = ["set", [["uuid", target] for target in targets]]
            where = [["_uuid", "==", ["uuid", uuid]]]
            yield {"op": "mutate", "table": table, "where": where, "mutations": [[column, "insert", members]]}


def _holds_many(content: Content, table: str, column: str) -> bool:
    kind = content.schema["tables"][table]["columns"].get(column, {}).get("type")
    return isinstance(kind, dict) and kind.get("max", 1) != 1


def _unsupported(wanted: Content) -> Iterator[Problem]:
    """Yield what this cluster's NB has no place for: a newer or older OVN made it."""
    places = Counter(place for table, _, row in wanted.each() for place in _unknown(wanted.schema, table, row))
    for place, rows in sorted(places.items()):
        message = f"would be lost: NB {wanted.version} here does not know it, and {rows} of the rows there have it"
        hint = "clear it there if it is not needed, or upgrade OVN here"
        yield Problem(message=message, kind="NB", name=place, hint=hint)


def _unknown(schema: Mapping[str, Any], table: str, row: Row) -> Iterator[str]:
    """Yield the table, columns or values of a row that a schema does not know."""
    if table not in schema["tables"]:
        yield table
        return
    columns = schema["tables"][table]["columns"]
    for column, value in row.items():
        if column not in columns:
            yield f"{table}.{column}"
        elif allowed := _enum(columns[column]["type"]):
            yield from (f"{table}.{column}={atom}" for atom in _atoms(value) if atom not in allowed)


def _enum(kind: Any) -> list[Any]:
    """Return the only values that a column may have; none where there is no such list."""
    key = kind["key"] if isinstance(kind, dict) else kind
    return _atoms(key["enum"]) if isinstance(key, dict) and "enum" in key else []


def _atoms(value: Any) -> list[Any]:
    return value[1] if isinstance(value, list) and value[0] == "set" else [value]


def _name_conflicts(wanted: Content, ours: Content) -> Iterator[Problem]:
    """Yield every name that somebody here has already."""
    have = {claim: (table, uuid, row) for table, uuid, row in ours.each() for claim in _claims(ours, table, row)}
    seen: set[Claim] = set()
    for table, _, row in wanted.each():
        for claim in _claims(wanted, table, row):
            if claim in have and claim not in seen:
                seen.add(claim)
                by = owner(*have[claim])
                whose = f"{by}, which is declared here" if by else f"{have[claim][0]} {have[claim][1]} here"
                yield Problem(message=f"is taken by {whose}", kind=claim.space, name=claim.name, hint="rename one")


def _claims(content: Content, table: str, row: Row) -> Iterable[Claim]:
    indexes = content.schema["tables"].get(table, {}).get("indexes", ())
    return claims(table, row, indexes)


def _missing_objects(theirs: Content, ours: Content, wanted: Content) -> Iterator[Problem]:
    """Yield objects of the other Ovenbird whose rows are tied to rows that come, and are not here."""
    absent: set[str] = set()
    for _, uuid, row in theirs.each():
        for _, target in links(row):
            if uuid in wanted.tables or target in wanted.tables:
                absent |= {one for one in (uuid, target) if one not in wanted.tables and one not in ours.tables}
    rows = ((theirs.tables[uuid], uuid) for uuid in absent if uuid in theirs.tables)
    for by in sorted({str(owner(table, uuid, theirs.rows[table][uuid])) for table, uuid in rows}):
        kind, _, name = by.partition("/")
        hint = "declare it here first: `ovenbird apply`, or `ovenbird backup restore`"
        yield Problem(message="rows of others hang on it, and it is not declared here", kind=kind, name=name, hint=hint)
