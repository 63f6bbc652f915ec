"""Warns about the failovers that need a controller (ADR 0049). Pure."""

from collections.abc import Iterable, Iterator

from ovenbird.plan.diagnosis.topology import Weakness, warning
from ovenbird.plan.status.impact.autonomy import CentralDependency


def yield_findings(dependencies: Iterable[CentralDependency]) -> Iterator[Weakness]:
    """Yield one warning for each cause."""
    hint = "this takes two faults at once, which a small cluster may accept; see `ovenbird docs databases-down`"
    for dependency in dependencies:
        yield warning("gateway.cannot_yield", dependency.gateways[0], dependency.message, hint)
