"""Reads the Ovenbird database of a lab, for what the API does not show."""

import json
from collections.abc import Sequence
from typing import Any

from ovenbird_lab.lab.node import Node


def ovenbird_rows(central: Node, table: str, *columns: str, where: Sequence[Any] = ()) -> list[dict[str, Any]]:
    """Return rows of a central node's database in OVSDB's JSON format."""
    select = {"op": "select", "table": table, "where": list(where), "columns": list(columns)}
    argv = ["ovsdb-client", "--timeout=5", "query", "unix:/run/ovenbird/db.sock", json.dumps(["Ovenbird", select])]
    rows: list[dict[str, Any]] = json.loads(central.run(argv).checked(subject=central.name).stdout)[0]["rows"]
    return rows
