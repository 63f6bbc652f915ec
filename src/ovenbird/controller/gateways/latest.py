"""When and why each router moved to its active gateway, according to the stored gateway history."""

from __future__ import annotations

from collections.abc import Mapping

from ovenbird.controller.store.records import GatewayChangeRecord
from ovenbird.model.replies import ActiveSince


def latest_changes(changes: Mapping[tuple[int, str], GatewayChangeRecord]) -> dict[str, GatewayChangeRecord]:
    """Return the latest change of each gateway port."""
    found: dict[str, GatewayChangeRecord] = {}
    for change in changes.values():
        if change.router not in found or found[change.router].at_ms < change.at_ms:
            found[change.router] = change
    return found


def active_since(latest: Mapping[str, GatewayChangeRecord], port: str, active: str | None) -> ActiveSince:
    """Return when (Unix ms) and why a gateway port moved to `active`; both are None if no longer recorded."""
    last = latest.get(port)
    if last is None or not active or last.after != active:
        return {"since_ms": None, "cause": None}
    return {"since_ms": last.at_ms, "cause": last.cause}
