"""What happens too often, though all went well each time: elections of leaders, routers that lose gateways. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator

from ovenbird.model.problems import first_few
from ovenbird.plan.gateways.failback import Cause
from ovenbird.plan.gateways.partition import PairFault

WINDOW_S = 3600
THRESHOLD = 5
FAILURE_CAUSES = frozenset({Cause.FAILOVER.value, Cause.UNFIT.value, Cause.UNPAIRED.value, PairFault.PARTITION.value})
"""Causes for which a router had to change gateways: nobody wanted it, and it did not go home."""

Occurrence = tuple[int, str]
"""Unix milliseconds, and the database or router."""


def flapping_warnings(elections: Iterable[Occurrence], losses: Iterable[Occurrence], now_s: float) -> Iterator[str]:
    """Yield, for people, what has happened five times within the last hour, or more often."""
    for database, times in _frequent(elections, now_s):
        yield (
            f"{database} has got another leader {times} times within an hour: look at the load and the disks of the "
            "central hosts, and at the network between them; `ovenbird events --since 1h` has the causes"
        )
    if routers := [f"{name} ({times} times)" for name, times in _frequent(losses, now_s)]:
        yield (
            f"routers lose their gateway again and again within an hour: {first_few(routers)}; "
            "`ovenbird gateway history` has the causes"
        )


def _frequent(happened: Iterable[Occurrence], now_s: float) -> list[tuple[str, int]]:
    lately = Counter(name for at_ms, name in happened if at_ms > 1000 * (now_s - WINDOW_S))
    return [(name, times) for name, times in sorted(lately.items()) if times >= THRESHOLD]
