"""The settings of an OVSDB database as a flat map, and the ovs-vsctl(8) commands that assign them. Pure."""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

ROOT = "."
"""The record of a table that has only one row."""
NAME = "name"
"""The column that stands for the existence of a row."""
FLOWS = "flows"
"""Not a column: the flows of a bridge, one per line."""
_NAMED_BY = {
    "SSL": ("private_key", "certificate", "ca_cert"),
    "Encap": ("chassis_name", "type"),
    **dict.fromkeys(("Manager", "Controller", "Connection"), ("target",)),
    **dict.fromkeys(("Bridge", "Port", "Interface", "Chassis"), (NAME,)),
}


@dataclass(frozen=True, slots=True, order=True)
class Setting:
    """A column of a row, or one key of a map column."""

    table: str
    record: str
    column: str
    key: str = ""

    def __str__(self) -> str:
        field = "" if self.column == NAME else f"{self.column}:{self.key}" if self.key else self.column
        return " ".join(word for word in (self.table, "" if self.record == ROOT else self.record, field) if word)


Values = Mapping[Setting, str]
"""Empty columns are absent. A set is sorted and separated by commas, and a reference is the name of its row."""


def flattened(tables: Mapping[str, Mapping[str, Mapping[str, Any]]]) -> dict[Setting, str]:
    """Return the settings in the rows of these tables, which are given by UUID."""
    names = {
        uuid: " ".join(row[column] for column in _NAMED_BY.get(table, ())) or ROOT
        for table, rows in tables.items()
        for uuid, row in rows.items()
    }
    return {
        Setting(table, names[uuid], column, key): text
        for table, rows in tables.items()
        for uuid, row in rows.items()
        for column, value in row.items()
        for key, text in _texts(value, {} if column == NAME else names)
    }


def _texts(value: Any, names: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    if isinstance(value, Mapping):
        yield from ((str(key), str(each)) for key, each in value.items())
        return
    members = value if isinstance(value, frozenset) else () if value is None else (value,)
    words = (names.get(each, each) if isinstance(each, str) else json.dumps(each) for each in members)
    if text := ",".join(sorted(words)):
        yield "", text


def vsctl_commands(assigned: Mapping[Setting, str | None], found: Values) -> list[list[str]]:
    """Return the commands of one transaction; None removes a setting. A row of the SSL table is taken from `found`."""
    return [list(command) for setting, value in assigned.items() for command in _commands(setting, value, found)]


def _commands(setting: Setting, value: str | None, found: Values) -> Iterator[Sequence[str]]:
    row = (setting.table, setting.record)
    if setting.column == NAME:
        if value is None:
            yield "--if-exists", "del-br" if setting.table == "Bridge" else "del-port", setting.record
    elif setting.column == "ssl":
        yield ("del-ssl",)
        if value is not None:
            columns = (_assignment(each, text) for each, text in found.items() if each.table == "SSL")
            yield "--id=@ssl", "create", "SSL", *columns
            yield "set", *row, "ssl=@ssl"
    elif value is not None:
        yield "--if-exists", "set", *row, _assignment(setting, value)
    elif setting.key:
        yield "--if-exists", "remove", *row, setting.column, setting.key
    else:
        yield "--if-exists", "clear", *row, setting.column


def _assignment(setting: Setting, value: str) -> str:
    if setting.column in ("protocols", "bootstrap_ca_cert"):  # a set and a Boolean
        return f"{setting.column}={value}"
    key = f":{json.dumps(setting.key)}" if setting.key else ""
    return f"{setting.column}{key}={json.dumps(value)}"
