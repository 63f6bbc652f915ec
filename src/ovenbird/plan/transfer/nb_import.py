"""Plans the import of another NB database's rows with their UUIDs, or reports what blocks it. Pure.

Values stay in wire format (RFC 7047 section 5.1), so this code need not understand them, and data unknown to this
version of Ovenbird is imported too. Existing rows are never changed. Rows that another Ovenbird cluster created are
skipped, because this cluster's controller would treat them as its own and delete them.
"""

import json
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, NamedTuple

from ovenbird.model.errors import Problem, Refused
from ovenbird.model.objects.kinds import Key
from ovenbird.plan.capabilities import Capabilities
from ovenbird.plan.election.leadership import CONTROL_UUID
from ovenbird.plan.northbound.view import NAME_SPACES, ActualRow

TUNNEL_KEY = "requested-tnl-key"
_DATAPATHS = {"Logical_Switch": "other_config", "Logical_Router": "options"}


class Claim(NamedTuple):
    """A name and the namespace in which it must be unique."""

    space: str
    name: str


def claims(table: str, row: Mapping[str, Any], indexes: Sequence[Sequence[str]]) -> Iterator[Claim]:
    """Yield the unique names of a row whose values are in wire format."""
    name = row.get("name", "")
    if table in NAME_SPACES:
        yield Claim(NAME_SPACES[table], name)
    else:
        for index in indexes:
            yield Claim(table, " ".join(_text(row.get(column, "")) for column in index))
    if table == "Port_Group":  # ovn-northd generates address sets for it in SB (ovn-nb(5), Port_Group)
        yield from (Claim("Address_Set", f"{name}_ip{family}") for family in (4, 6))
    if table in _DATAPATHS:
        if name:  # ovn-nbctl and operators identify switches and routers by name
            yield Claim(table, name)
        if key := dict(row.get(_DATAPATHS[table], ["map", []])[1]).get(TUNNEL_KEY):
            yield Claim(TUNNEL_KEY, key)


def _text(value: Any) -> str:
    return value if isinstance(value, str) else json.dumps(value)


Row = Mapping[str, Any]
"""Column -> value in wire format. Columns with their default value are omitted."""

SERVER_TABLES = frozenset({"NB_Global", "Connection", "SSL"})
"""Tables that configure the database server and ovn-northd instead of networks. They are not imported."""


@dataclass(frozen=True)
class Content:
    """The schema and rows of a database."""

    schema: Mapping[str, Any]
    """In the format of RFC 7047 section 3.2."""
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
    """The transaction of an import, with a summary."""

    operations: tuple[Mapping[str, Any], ...]
    """Empty if all rows already exist."""
    coming: Mapping[str, int]
    """Table -> number of rows to import."""
    here: int
    """Number of rows that already exist and are left unchanged."""
    left_out: int
    """Number of rows that are skipped because another Ovenbird cluster created them."""
    names: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The names of the imported switches and routers."""


def plan_import(theirs: Content, ours: Content) -> ImportPlan:
    """Return the import plan. Raises `Refused` with all blockers."""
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
    mutations = tuple(_link_operations(theirs, ours, wanted))
    problems = [
        *unsupported(
            wanted, hint="clear it in the source database if it is not needed, or upgrade OVN in this cluster"
        ),
        *name_conflicts(wanted, ours, hint="rename one of them"),
        *_missing_objects(theirs, ours, wanted),
    ]
    if problems:
        raise Refused(
            f"{len(problems)} {'problem blocks' if len(problems) == 1 else 'problems block'} the import; nothing "
            "was changed",
            code="cannot_import",
            problems=problems,
        )
    inserts = ({"op": "insert", "table": table, "uuid": uuid, "row": row} for table, uuid, row in wanted.each())
    return ImportPlan(
        operations=(*inserts, *mutations),
        coming={table: len(rows) for table, rows in sorted(coming.items())},
        here=here,
        left_out=left_out,
        names={table: _names(coming.get(table, {})) for table in ("Logical_Switch", "Logical_Router")},
    )


def owner(table: str, uuid: str, row: Row) -> Key | None:
    """Return the declared object that owns a row, in this cluster or another. Return None for a foreign row."""
    return ActualRow(table, uuid, {"name": row.get("name", ""), "external_ids": pairs(row, "external_ids")}).owner


def pairs(row: Row, column: str) -> dict[str, str]:
    """Return a map column as a dict."""
    return dict(row[column][1]) if column in row else {}


def _names(rows: Mapping[str, Row]) -> tuple[str, ...]:
    return tuple(sorted(row.get("name", "") or uuid for uuid, row in rows.items()))


def _port(row: Row, ours: Content) -> Row:
    """Return a switch port with the values pinned that the local ovn-northd would otherwise change."""
    return with_mac(with_tag_request(row) if Capabilities(ours.version).needs_tag_request else row)


def with_tag_request(row: Row) -> Row:
    """Copy a port's VLAN tag to `tag_request`. Use only where needed: a request overrides later writes to `tag`."""
    request = _atoms(row["tag_request"]) if "tag_request" in row else []
    is_requested = any(request) or (request and row.get("parent_name"))  # 0 requests any free tag of the parent
    return {**row, "tag_request": row["tag"]} if "tag" in row and not is_requested else row


def with_mac(row: Row) -> Row:
    """Pin a port's dynamic MAC address. The local ovn-northd would choose another one, with its own prefix."""
    mac = row.get("dynamic_addresses", "").partition(" ")[0]
    if not mac or "addresses" not in row:
        return row
    match row["addresses"]:
        case ["set", [*texts]]:
            return {**row, "addresses": ["set", [_fixed(text, mac) for text in texts]]}
        case text:
            return {**row, "addresses": _fixed(text, mac)}


def _fixed(address: str, mac: str) -> str:
    """Convert "dynamic" to "MAC dynamic" and "dynamic IP" to "MAC IP" (ovn-nb(5), Logical_Switch_Port.addresses)."""
    first, _, rest = address.partition(" ")
    return f"{mac} {rest or first}" if first == "dynamic" else address


def links(row: Row) -> Iterator[tuple[str, str]]:
    """Yield the column and UUID of each reference in a row."""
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
    """Yield the mutations that add imported rows to the sets of existing rows, as in the source database."""
    for table, uuid, row in theirs.each():
        present = ours.rows.get(table, {}).get(uuid)
        if present is None or table in SERVER_TABLES:
            continue
        missing: dict[str, list[str]] = {}
        for column, target in links(row):
            if target in wanted.tables and (column not in present or holds_many(ours, table, column)):
                missing.setdefault(column, []).append(target)
        for column, targets in missing.items():
            members = ["set", [["uuid", target] for target in targets]]
            where = [["_uuid", "==", ["uuid", uuid]]]
            yield {"op": "mutate", "table": table, "where": where, "mutations": [[column, "insert", members]]}


def holds_many(content: Content, table: str, column: str) -> bool:
    """Whether a column is a set or a map that can have several members."""
    kind = content.schema["tables"][table]["columns"].get(column, {}).get("type")
    return isinstance(kind, dict) and kind.get("max", 1) != 1


def unsupported(wanted: Content, *, hint: str) -> Iterator[Problem]:
    """Yield a problem for each table, column or value that the local schema lacks because the OVN versions differ."""
    places = Counter(place for table, _, row in wanted.each() for place in _unknown(wanted.schema, table, row))
    for place, rows in sorted(places.items()):
        message = (
            f"would be lost: the local NB schema {wanted.version} does not support it, and it is used in {rows} "
            "of the source rows"
        )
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
    """Return the enumerated values of a column type, or an empty list if it has no enumeration."""
    key = kind["key"] if isinstance(kind, dict) else kind
    return _atoms(key["enum"]) if isinstance(key, dict) and "enum" in key else []


def _atoms(value: Any) -> list[Any]:
    return value[1] if isinstance(value, list) and value[0] == "set" else [value]


def name_conflicts(wanted: Content, ours: Content, *, hint: str) -> Iterator[Problem]:
    """Yield a problem for each name that is already in use in the local NB."""
    have = {claim: (table, uuid, row) for table, uuid, row in ours.each() for claim in _claims(ours, table, row)}
    seen: set[Claim] = set()
    for table, _, row in wanted.each():
        for claim in _claims(wanted, table, row):
            if claim in have and claim not in seen:
                seen.add(claim)
                by = owner(*have[claim])
                whose = f"the declared object {by}" if by else f"the existing {have[claim][0]} {have[claim][1]}"
                yield Problem(message=f"is already used by {whose}", kind=claim.space, name=claim.name, hint=hint)


def _claims(content: Content, table: str, row: Row) -> Iterable[Claim]:
    indexes = content.schema["tables"].get(table, {}).get("indexes", ())
    return claims(table, row, indexes)


def _missing_objects(theirs: Content, ours: Content, wanted: Content) -> Iterator[Problem]:
    """Yield a problem for each object of the other Ovenbird cluster that imported rows need and that is missing."""
    absent: set[str] = set()
    for _, uuid, row in theirs.each():
        for _, target in links(row):
            if uuid in wanted.tables or target in wanted.tables:
                absent |= {one for one in (uuid, target) if one not in wanted.tables and one not in ours.tables}
    rows = ((theirs.tables[uuid], uuid) for uuid in absent if uuid in theirs.tables)
    for by in sorted({str(owner(table, uuid, theirs.rows[table][uuid])) for table, uuid in rows}):
        kind, _, name = by.partition("/")
        hint = "declare it in this cluster first, with `ovenbird apply` or `ovenbird backup restore`"
        yield Problem(
            message="imported rows depend on it, but it is not declared in this cluster",
            kind=kind,
            name=name,
            hint=hint,
        )
