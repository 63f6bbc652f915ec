"""The names of an NB row that must be unique, according to the schema's indexes or to ovn-northd. Pure."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from ovenbird.plan.northbound.view import NAME_SPACES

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
