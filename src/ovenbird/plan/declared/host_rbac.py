"""What a host that is not central may write to the Ovenbird database (ovsdb-server(1), "RBAC_Role"). Pure.

Everything else it may only read. A host is known by the name in its certificate.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from ovenbird.plan.declared.rows import row_uuid

ROLE = "host"
RBAC_TABLES = ("RBAC_Role", "RBAC_Permission")


@dataclass(frozen=True, slots=True, kw_only=True)
class TablePermission:
    """What may be done to the rows of a table that are a host's own."""

    owner: str
    """Column with the host's name."""
    update: frozenset[str]
    """Columns that it may change."""
    insert_delete: bool = False
    """Whether it also makes and deletes such rows."""


PERMISSIONS: Mapping[str, TablePermission] = {
    # Agents of older versions write the name at each heartbeat; `impostors` are taken away.
    "Node": TablePermission(
        owner="name",
        update=frozenset({"name", "address", "roles", "physnets", "boot_id", "heartbeat_s", "facts"}),
        insert_delete=True,
    ),
    "Attachment": TablePermission(owner="node", update=frozenset({"status"})),
    "Handover": TablePermission(owner="gateway", update=frozenset({"held", "silent"})),
}


def rbac_rows() -> Iterator[tuple[str, str, dict[str, Any]]]:
    """Yield table, UUID and columns of the rows by which database servers know all this."""
    for table, right in PERMISSIONS.items():
        columns = {
            "table": table,
            "authorization": frozenset({right.owner}),
            "insert_delete": right.insert_delete,
            "update": right.update,
        }
        yield "RBAC_Permission", row_uuid("RBAC_Permission", table), columns
    permissions = {table: row_uuid("RBAC_Permission", table) for table in PERMISSIONS}
    yield "RBAC_Role", row_uuid("RBAC_Role", ROLE), {"name": ROLE, "permissions": permissions}


def spoofed_nodes(nodes: Mapping[str, str]) -> frozenset[str]:
    """Return the rows of Node, from UUID to name, that stand in the way of another host's: see `plan.declared.rows`."""
    return frozenset(uuid for uuid, name in nodes.items() if uuid != row_uuid("Node", name))
