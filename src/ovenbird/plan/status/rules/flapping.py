"""Detects flapping: leader elections and gateway failovers that each succeed but happen too often. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator

from ovenbird.model.problems import first_few
from ovenbird.plan.gateways.failback import Cause
from ovenbird.plan.gateways.partition import PairFault

WINDOW_S = 3600
THRESHOLD = 5
FAILURE_CAUSES = frozenset({Cause.FAILOVER.value, Cause.UNFIT.value, Cause.UNPAIRED.value, PairFault.PARTITION.value})
"""Causes of unplanned gateway changes, as opposed to operator actions and failback."""

Occurrence = tuple[int, str]
"""Unix milliseconds, and the database or router."""


def flapping_warnings(elections: Iterable[Occurrence], losses: Iterable[Occurrence], now_s: float) -> Iterator[str]:
    """Yield a warning for each database and for the routers that changed at least five times in the last hour."""
    for database, times in _frequent(elections, now_s):
        yield (
            f"the leader of {database} has changed {times} times in the last hour: check the load and disks of "
            "the central hosts and the network between them; run `ovenbird events --since 1h` to see the causes"
        )
    if routers := [f"{name} ({times} times)" for name, times in _frequent(losses, now_s)]:
        yield (
            f"routers have failed over repeatedly in the last hour: {first_few(routers)}; run `ovenbird gateway "
            "history` to see the causes"
        )


def _frequent(happened: Iterable[Occurrence], now_s: float) -> list[tuple[str, int]]:
    lately = Counter(name for at_ms, name in happened if at_ms > 1000 * (now_s - WINDOW_S))
    return [(name, times) for name, times in sorted(lately.items()) if times >= THRESHOLD]
