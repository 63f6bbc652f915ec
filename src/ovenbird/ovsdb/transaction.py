"""Typed transactions (RFC 7047 section 5.2).

Operations are collected as Python values, and encoded with the server's schema when they are sent. Every insert
specifies its row's UUID (OVS 2.13 or later). The caller can therefore resend a transaction with an unknown outcome
without creating a second row: the repeat fails with DuplicateUuid. This module sends nothing.
"""

import json
import uuid as uuids
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ovenbird.ovsdb.errors import ProtocolError, SchemaError, reading, transaction_error
from ovenbird.ovsdb.rows import Layout, Row
from ovenbird.ovsdb.schema import Schema, TableSchema
from ovenbird.ovsdb.values import Writer, encode, encode_atom, encode_keys, encode_some, is_uuid, writer

Condition = tuple[str, str, Any]
"""(column, function, value), for instance ("external_ids", "includes", {"key": "value"}); RFC 7047 section 5.1."""

_Encoder = Callable[[Schema], dict[str, Any]]
_ARITHMETIC = frozenset({"+=", "-=", "*=", "/=", "%="})
_ORDERINGS = frozenset({"<", "<=", ">", ">="})
_EQUALITIES = frozenset({"==", "!="})


def _json_writer() -> Callable[[Any], str]:
    """Return an equivalent of `JSONEncoder.encode` that does not rebuild the C encoder for each value."""
    encoder = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False)
    make = json.encoder.c_make_encoder  # type: ignore[attr-defined]
    if make is None:
        return encoder.encode
    write = make(None, encoder.default, json.encoder.encode_basestring, None, ":", ",", False, False, True)
    return lambda value: "".join(write(value, 0))


_to_json = _json_writer()


@dataclass(frozen=True, slots=True)
class Prepared:
    """Operations encoded in advance by `Transaction.prepare`, to be sent as part of another transaction."""

    schema: Schema
    """The schema used for encoding. With a different schema, the operations are encoded again."""
    texts: Sequence[str]
    source: Transaction


class Transaction:
    """An ordered list of operations that take effect atomically."""

    def __init__(self, comment: str | None = None) -> None:
        self._encoders: list[_Encoder | Prepared] = []
        self._comment = comment
        self.asserts_lock = False

    def __len__(self) -> int:
        return sum(len(each.source) if isinstance(each, Prepared) else 1 for each in self._encoders)

    @property
    def purpose(self) -> str:
        """The transaction's comment."""
        return self._comment or ""

    def prepare(self, schema: Schema) -> Prepared:
        """Encode the operations now, for instance in a thread while the server is busy. Raises SchemaError."""
        return Prepared(schema, tuple(self.texts(schema)), self)

    def extend(self, prepared: Prepared) -> None:
        """Append operations that were encoded in advance."""
        self._encoders.append(prepared)

    def insert(self, table: str, row: Mapping[str, Any], *, uuid: str | None = None) -> str:
        """Add a row and return its UUID (random unless given), which later operations can use as a value."""
        chosen = uuid if uuid is not None else str(uuids.uuid4())

        def encoded(schema: Schema) -> dict[str, Any]:
            kind = schema.table(table)
            if not is_uuid(chosen):
                raise SchemaError(f"{table}._uuid: expected uuid, not {chosen!r}")
            return {"op": "insert", "table": table, "uuid": chosen, "row": _row(kind, row)}

        self._encoders.append(encoded)
        return chosen

    def update(
        self,
        table: str,
        row: Mapping[str, Any],
        *,
        uuid: str | None = None,
        where: Sequence[Condition] | None = None,
    ) -> None:
        """Set columns of the row with that UUID, or of all rows that match."""
        _check_target(uuid, where)
        self._encoders.append(
            lambda schema: {
                "op": "update",
                "table": table,
                "where": _where(schema.table(table), uuid, where),
                "row": _row(schema.table(table), row),
            }
        )

    def mutate(
        self,
        table: str,
        column: str,
        mutator: str,
        value: Any,
        *,
        uuid: str | None = None,
        where: Sequence[Condition] | None = None,
    ) -> None:
        """Change a column relative to its value: "insert" and "delete" for sets and maps, "+=" and so on for numbers.

        "delete" on a map takes the keys to remove, or a mapping whose pairs are removed where they match.
        """
        _check_target(uuid, where)
        self._encoders.append(
            lambda schema: {
                "op": "mutate",
                "table": table,
                "where": _where(schema.table(table), uuid, where),
                "mutations": [_mutation(schema.table(table), column, mutator, value)],
            }
        )

    def delete(self, table: str, *, uuid: str | None = None, where: Sequence[Condition] | None = None) -> None:
        """Remove the row with that UUID, or all rows that match."""
        _check_target(uuid, where)
        self._encoders.append(
            lambda schema: {"op": "delete", "table": table, "where": _where(schema.table(table), uuid, where)}
        )

    def wait(
        self,
        table: str,
        *,
        where: Sequence[Condition],
        columns: Sequence[str] = (),
        rows: Sequence[Mapping[str, Any]] = (),
        until: str = "==",
        timeout_ms: int = 0,
    ) -> None:
        """Continue only if `columns` of the matching rows equal (`until` "==") or differ from ("!=") `rows`.

        With the default timeout of 0, the server immediately either continues or fails with WaitFailed.
        """
        self._encoders.append(
            lambda schema: {
                "op": "wait",
                "table": table,
                "timeout": timeout_ms,
                "where": _where(schema.table(table), None, where),
                "columns": [_known(schema.table(table), name) for name in columns],
                "until": until,
                "rows": [_row(schema.table(table), row) for row in rows],
            }
        )

    def wait_exists(self, table: str, *, uuid: str, where: Sequence[Condition] = ()) -> None:
        """Fence: fail with WaitFailed unless that row exists and matches `where` at the moment of the commit."""
        self.wait(table, where=[("_uuid", "==", uuid), *where], until="!=")

    def select(self, table: str, *, where: Sequence[Condition] = (), columns: Sequence[str] | None = None) -> None:
        """Read rows within the transaction. Get them with `Result.rows(i)`."""

        def encoded(schema: Schema) -> dict[str, Any]:
            kind = schema.table(table)
            wanted = list(kind.columns) if columns is None else [_known(kind, name) for name in columns]
            return {"op": "select", "table": table, "where": _where(kind, None, where), "columns": ["_uuid", *wanted]}

        self._encoders.append(encoded)

    def assert_lock(self, name: str) -> None:
        """Continue only if this connection holds the lock.

        This is not a fence, because locks are local to one server.
        """
        self.asserts_lock = True
        self._encoders.append(lambda _schema: {"op": "assert", "lock": name})

    def commit_durably(self) -> None:
        """Have a standalone server flush its file before it replies. A clustered one always does."""
        self._encoders.append(lambda _schema: {"op": "commit", "durable": True})

    def comment(self, text: str) -> None:
        """Add a comment to the database log (`ovsdb-tool show-log`). It is kept until the next compaction."""
        self._encoders.append(lambda _schema: {"op": "comment", "comment": text})

    def operations(self, schema: Schema) -> Iterator[dict[str, Any]]:
        """Yield the operations in wire format. Raises SchemaError if one does not match the schema."""
        for each in self._encoders:
            if isinstance(each, Prepared):
                yield from each.source.operations(schema)
            else:
                yield each(schema)
        if self._comment is not None:
            yield {"op": "comment", "comment": self._comment}

    def texts(self, schema: Schema) -> Iterator[str]:
        """Yield the operations as JSON texts. Raises SchemaError if one does not match the schema."""
        for part in self.parts(schema):
            yield from part

    def parts(self, schema: Schema) -> Iterator[Sequence[str]]:
        """Yield the JSON texts in parts that each cost at most one encoding. All prepared operations form one part."""
        for each in self._encoders:
            if not isinstance(each, Prepared):
                yield (_to_json(each(schema)),)
            elif each.schema is schema:
                yield each.texts
            else:
                yield from each.source.parts(schema)
        if self._comment is not None:
            yield (_to_json({"op": "comment", "comment": self._comment}),)


@dataclass(frozen=True, slots=True)
class Result:
    """The server's results by operation index. A comment passed to the constructor is the last operation."""

    schema: Schema
    operations: Sequence[str]
    """The operations as JSON texts. As decoded values, a large transaction would burden the garbage collector."""
    answers: Sequence[Mapping[str, Any]]

    def count(self, index: int) -> int:
        """Return how many rows an update, mutate or delete touched."""
        answer = self.answers[index]
        with reading("a row count"):
            return int(answer["count"])

    def uuid(self, index: int) -> str:
        """Return the UUID of an inserted row."""
        answer = self.answers[index]
        with reading("the UUID of an inserted row"):
            return str(answer["uuid"][1])

    def rows(self, index: int) -> tuple[Row, ...]:
        """Return the rows of a select."""
        operation = json.loads(self.operations[index])
        columns = tuple(name for name in operation["columns"] if name not in {"_uuid", "_version"})
        layout = Layout(self.schema.table(operation["table"]), columns)
        with reading("the rows of a select"):
            return tuple(layout.full_row(wire["_uuid"][1], wire) for wire in self.answers[index]["rows"])


def read_answers(operations: Sequence[str], answers: Any) -> Sequence[Mapping[str, Any]]:
    """Check a transact reply and return one result per operation.

    Raises the typed TransactionError of the first failed operation, or of the extra element that the server appends if
    every operation succeeded but the commit failed (RFC 7047 section 4.1.3).
    """
    if not isinstance(answers, list):
        raise ProtocolError(f"a transact reply must be a list, not {answers!r:.100}")
    for index, answer in enumerate(answers):
        if isinstance(answer, dict) and "error" in answer:
            if index < len(operations):
                raise transaction_error(answer, operation_index=index, operation=json.loads(operations[index]))
            raise transaction_error(answer)
    if len(answers) != len(operations) or None in answers:
        raise ProtocolError(f"{len(operations)} operations, but {len(answers)} results and no error")
    return answers


def _check_target(uuid: str | None, where: Sequence[Condition] | None) -> None:
    """Require a target. Updating or deleting every row needs an explicit empty `where`."""
    if (uuid is None) == (where is None):
        raise SchemaError("specify exactly one of uuid and where")


def _known(table: TableSchema, column: str) -> str:
    table.column(column)
    return column


def _row(table: TableSchema, row: Mapping[str, Any]) -> dict[str, Any]:
    writers = table.writers
    return {name: (writers.get(name) or _writer(table, name))(value) for name, value in row.items()}


def _writer(table: TableSchema, name: str) -> Writer:
    found = table.writers[name] = writer(table.column(name), f"{table.name}.{name}")
    return found


def _where(table: TableSchema, uuid: str | None, where: Sequence[Condition] | None) -> list[Any]:
    if uuid is not None:
        return [["_uuid", "==", encode_atom("uuid", uuid, f"{table.name}._uuid")]]
    return [encode_condition(table, condition) for condition in where or ()]


def encode_condition(table: TableSchema, condition: Condition) -> list[Any]:
    """Return a condition in wire form. Raises SchemaError."""
    name, function, value = condition
    column, place = table.column(name), f"{table.name}.{name}"
    if function in _ORDERINGS:
        return [name, function, encode_atom(column.key, value, place)]
    if function in _EQUALITIES:
        return [name, function, encode(column, value, place)]
    if function in {"includes", "excludes"}:
        scalar = column.is_scalar
        return [name, function, encode(column, value, place) if scalar else encode_some(column, value, place)]
    raise SchemaError(f"{place}: unknown condition {function!r}")


def _mutation(table: TableSchema, name: str, mutator: str, value: Any) -> list[Any]:
    column, place = table.column(name), f"{table.name}.{name}"
    if mutator in _ARITHMETIC:
        return [name, mutator, encode_atom(column.key, value, place)]
    if mutator == "insert":
        return [name, mutator, encode_some(column, value, place)]
    if mutator == "delete":
        keys = not isinstance(value, Mapping)
        wire = encode_keys(column.key, value, place) if keys else encode_some(column, value, place)
        return [name, mutator, wire]
    raise SchemaError(f"{place}: unknown mutator {mutator!r}")
