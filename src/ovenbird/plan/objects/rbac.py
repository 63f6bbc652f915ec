"""OVSDB RBAC for the Ovenbird database: what a host that is not central may write (ovsdb-server(1)). Pure.

Everything else is read-only for such a host. A host is identified by the name in its certificate.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from ovenbird.plan.objects.rows import row_uuid

ROLE = "host"
RBAC_TABLES = ("RBAC_Role", "RBAC_Permission")


@dataclass(frozen=True, slots=True, kw_only=True)
class TablePermission:
    """A host's permissions on its own rows of one table."""

    owner: str
    """The column that holds the host's name."""
    update: frozenset[str]
    """The columns that the host may update."""
    insert_delete: bool = False
    """Whether the host may also insert and delete its rows."""


PERMISSIONS: Mapping[str, TablePermission] = {
    # Older agents write the name with each heartbeat, so it must be writable. `spoofed_nodes` finds misuse.
    "Node": TablePermission(
        owner="name",
        update=frozenset({"name", "address", "roles", "physnets", "boot_id", "heartbeat_s", "facts"}),
        insert_delete=True,
    ),
    "Attachment": TablePermission(owner="node", update=frozenset({"status"})),
    "Handover": TablePermission(owner="gateway", update=frozenset({"held", "silent"})),
}


def rbac_rows() -> Iterator[tuple[str, str, dict[str, Any]]]:
    """Yield the table, UUID and columns of the RBAC rows that configure these permissions."""
    for table, permission in PERMISSIONS.items():
        columns = {
            "table": table,
            "authorization": frozenset({permission.owner}),
            "insert_delete": permission.insert_delete,
            "update": permission.update,
        }
        yield "RBAC_Permission", row_uuid("RBAC_Permission", table), columns
    permissions = {table: row_uuid("RBAC_Permission", table) for table in PERMISSIONS}
    yield "RBAC_Role", row_uuid("RBAC_Role", ROLE), {"name": ROLE, "permissions": permissions}


def spoofed_nodes(nodes: Mapping[str, str]) -> frozenset[str]:
    """Return the UUIDs of the Node rows that claim another host's name.

    `nodes` maps UUIDs to names. A genuine row has the UUID derived from its name (`plan.objects.rows`).
    """
    return frozenset(uuid for uuid, name in nodes.items() if uuid != row_uuid("Node", name))
