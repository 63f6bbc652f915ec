"""Runs each gateway change with replication and without, and judges the counts."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass

from ovenbird_lab.drill.connections.site import CASES, ROUTER, Site, open_cases, wait_until
from ovenbird_lab.drill.connections.traffic import Count, survivors

DRAIN, FAILBACK, POWER_LOSS = "drain", "failback", "power-loss"
MODES = {DRAIN: "planned", POWER_LOSS: "continuous"}
"""The setting under which connections must survive each change."""
MIN_AGE_S = 5.0
"""Continuous replication covers the connections that are older than this."""
SHARE = {DRAIN: 1.0, FAILBACK: 1.0, POWER_LOSS: 0.99}
SURVIVES_BY_CHANCE = frozenset({"snat-receiving"})
"""Without replication, an acknowledgment that is under way can recreate the translation."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """The connections after one gateway change."""

    event: str
    replication: str
    cases: Mapping[str, Count]
    took_s: float
    """From the command or the fault until the router was active on the other gateway."""

    @property
    def share(self) -> float:
        """The fraction of all connections that have survived."""
        counts = self.cases.values()
        return sum(each.survived for each in counts) / sum(each.connections for each in counts)

    def failures(self) -> Iterator[str]:
        """Yield the cases that lost connections in spite of replication."""
        for name, count in self.cases.items():
            if self.replication != "off" and count.survived < SHARE[self.event] * count.connections:
                yield f"{self.event}: {count.connections - count.survived} of {count.connections} {name} broke"

    def doubts(self) -> Iterator[str]:
        """Yield the reasons why the run proves nothing about a case."""
        for case in CASES:
            count = self.cases[case.name]
            if case.ports_of and count.rewritten < count.connections:
                yield f"{self.event}: only {count.rewritten} source ports of {case.name} were rewritten"
            must_break = self.replication == "off" and case.name not in SURVIVES_BY_CHANCE
            if must_break and count.survived == count.connections:
                yield f"{self.event}: {case.name} survived without replication"


def run_event(site: Site, event: str, replication: str, *, connections: int, idle_s: float) -> list[Outcome]:
    """Open connections, let them idle, change the gateway, and count. A replicated drain is followed by a failback."""
    site.set_replication(replication)
    first, other = site.active(), site.standby()
    with site.endpoints() as endpoints:

        def after(name: str, change: Callable[[], object]) -> Outcome:
            began_s = time.monotonic()
            change()
            took_s = round(time.monotonic() - began_s, 2)
            site.wait_handed_over()
            return Outcome(event=name, replication=replication, took_s=took_s, cases=survivors(endpoints.values()))

        def cut_power() -> None:
            site.lab.power_off(first)
            wait_until(f"{ROUTER} is active on {other}", lambda: site.active() == other)

        open_cases(endpoints, connections)
        time.sleep(idle_s if event == DRAIN else max(idle_s, MIN_AGE_S))
        if event == POWER_LOSS:
            outcomes = [after(event, cut_power)]
            site.lab.power_on(first)
        else:
            outcomes = [after(event, lambda: site.move("drain", node=first))]
            site.api.post("/v1/gateways/undrain", {"node": first})
            if replication != "off":
                site.wait_healthy()
                outcomes.append(after(FAILBACK, lambda: site.move("move", router=ROUTER, to=first)))
    site.wait_healthy()
    return outcomes
