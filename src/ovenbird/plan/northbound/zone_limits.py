"""Compiles `max_connections` for releases of OVN that set the limits of conntrack zones themselves. Pure."""

from collections.abc import Sequence
from dataclasses import replace

from ovenbird.plan.capabilities import Capabilities
from ovenbird.plan.objects.rows import NbRow


def with_zone_limit(
    rows: Sequence[NbRow], table: str, max_connections: int | None, capabilities: Capabilities
) -> tuple[NbRow, ...]:
    """Add the limit to the rows of one table. With older releases, `host.workloads.connections` sets it."""
    if not max_connections or not capabilities.supports_zone_limits:
        return tuple(rows)
    return tuple(_limited(row, max_connections) if row.table == table else row for row in rows)


def _limited(row: NbRow, max_connections: int) -> NbRow:
    options = row.columns.get("options", {})
    assert isinstance(options, dict)
    return replace(row, columns={**row.columns, "options": {**options, "ct-zone-limit": str(max_connections)}})
