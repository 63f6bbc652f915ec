"""Health rules for tunnels. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from ovenbird.plan.cluster.observation import Snapshot
from ovenbird.plan.cluster.verdict import Reason


def tunnel_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Judge the tunnels."""
    yield from ()
