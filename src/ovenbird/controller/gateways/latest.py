"""Since when a router is where it is, and why it went there, by the changes that the database keeps."""

from __future__ import annotations

from collections.abc import Mapping

from ovenbird.controller.declared.records import GatewayChangeRecord


def latest_changes(changes: Mapping[tuple[int, str], GatewayChangeRecord]) -> dict[str, GatewayChangeRecord]:
    """Return the latest change of each leg."""
    found: dict[str, GatewayChangeRecord] = {}
    for change in changes.values():
        if change.router not in found or found[change.router].at_ms < change.at_ms:
            found[change.router] = change
    return found


def active_since(
    latest: Mapping[str, GatewayChangeRecord], leg: str, active: str | None
) -> dict[str, int | str | None]:
    """Return since when (unix milliseconds) and why a leg is where it is; None where that is not recorded any more."""
    last = latest.get(leg)
    if last is None or not active or last.after != active:
        return {"since_ms": None, "cause": None}
    return {"since_ms": last.at_ms, "cause": last.cause}
