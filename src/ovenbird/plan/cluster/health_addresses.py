"""Health rules for addresses. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from ovenbird.plan.cluster.observation import Snapshot
from ovenbird.plan.cluster.verdict import Reason


def address_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Judge the addresses."""
    yield from ()
