"""Health rules for workloads. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from ovenbird.plan.cluster.observation import Snapshot
from ovenbird.plan.cluster.verdict import Reason


def workload_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Judge the workloads."""
    yield from ()
