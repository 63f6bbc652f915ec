"""The health rule for multi-step operations. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from ovenbird.plan.status.observation import Snapshot
from ovenbird.plan.status.reason import Reason, degraded


def operation_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Report the operations that are stuck, because they block others and may have left hosts out of service."""
    for operation, why in snapshot.stuck_operations:
        hint = f"Remove the cause and it continues automatically, or run `ovenbird operation abort {operation.id}`"
        yield degraded("operation.stuck", operation.id, f"the {operation.title} is stuck: {why}", hint)
