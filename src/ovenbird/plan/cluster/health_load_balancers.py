"""Health rules for load balancers. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from ovenbird.plan.cluster.observation import Snapshot
from ovenbird.plan.cluster.verdict import Reason


def load_balancer_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Judge the load balancers."""
    yield from ()
