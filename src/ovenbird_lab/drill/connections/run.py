"""Runs each gateway change with replication and without, and judges the counts."""

import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace

from ovenbird_lab.drill.connections.site import CASES, ROUTER, Site, open_cases, wait_until
from ovenbird_lab.drill.connections.traffic import Count, Resets, deliver_resets, survivors

DRAIN, FAILBACK, POWER_LOSS = "drain", "failback", "power-loss"
MODES = {DRAIN: "planned", POWER_LOSS: "continuous"}
"""The setting under which connections must survive each change."""
MIN_AGE_S = {"system": 1.0, "netdev": 5.0}
"""By datapath: continuous replication covers the connections that are older than this."""
USERSPACE_SHARE = 0.99
"""The share that must survive a power loss with the userspace datapath, whose dumps get rarer as its table grows."""
MAX_CPU_WAIT_SHARE = 0.5
"""Beyond this, a connection that does not answer in time may only be slow."""
SURVIVES_BY_CHANCE = frozenset({"snat-receiving"})
"""Without replication, an acknowledgment that is under way can recreate the translation."""
SPREAD_BY_ADDRESS = frozenset({"snat-ipv6", "snat-udp-ipv6"})
"""An active-active router sends such a case through one gateway port, which may be the one that does not move."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """The connections after one gateway change."""

    event: str
    replication: str
    cases: Mapping[str, Count]
    took_s: float
    """From the command or the fault until the router was active on the other gateway."""
    datapath: str = "netdev"
    gateway_ports: int = 1
    resets: Resets | None = None
    """Those that were sent after the last change of a run with replication."""
    cpu_wait_share: float = 0.0
    """The part of the time of the count in which a client or server was waiting for a CPU."""

    @property
    def share(self) -> float:
        """The fraction of all connections that have survived."""
        counts = self.cases.values()
        return sum(each.survived for each in counts) / sum(each.connections for each in counts)

    def failures(self) -> Iterator[str]:
        """Yield the cases that lost connections in spite of replication."""
        if self.cpu_wait_share <= MAX_CPU_WAIT_SHARE:
            yield from self._losses()

    def _losses(self) -> Iterator[str]:
        share = USERSPACE_SHARE if (self.event, self.datapath) == (POWER_LOSS, "netdev") else 1
        for name, count in self.cases.items():
            if self.replication != "off" and count.survived < share * count.connections:
                yield f"{self.event}: {count.connections - count.survived} of {count.connections} {name} broke"
        if self.resets is not None and self.resets.delivered < share * self.resets.sent:
            yield f"{self.event}: only {self.resets.delivered} of {self.resets.sent} TCP resets were delivered"

    def doubts(self) -> Iterator[str]:
        """Yield the reasons why the run proves nothing about a case."""
        if self.cpu_wait_share > MAX_CPU_WAIT_SHARE:
            waited = f"the drill's clients waited for a CPU {self.cpu_wait_share:.0%} of the time"
            yield from (f"{loss}, but {waited}" for loss in self._losses())
        may_survive = SURVIVES_BY_CHANCE | SPREAD_BY_ADDRESS if self.gateway_ports > 1 else SURVIVES_BY_CHANCE
        for case in CASES:
            count = self.cases[case.name]
            if case.ports_of and count.rewritten < count.connections:
                yield f"{self.event}: only {count.rewritten} source ports of {case.name} were rewritten"
            must_break = self.replication == "off" and case.name not in may_survive
            if must_break and count.survived == count.connections:
                yield f"{self.event}: {case.name} survived without replication"


def run_event(site: Site, event: str, replication: str, *, connections: int, idle_s: float) -> list[Outcome]:
    """Open connections, let them idle, change the gateway, and count. A replicated drain is followed by a failback."""
    site.set_replication(replication)
    site.spread()
    first, other, datapath = site.active(), site.standby(), site.datapath()
    gateway_ports = len(site.placement())
    with site.endpoints() as endpoints:

        def after(name: str, change: Callable[[], object]) -> Outcome:
            began_s = time.monotonic()
            change()
            took_s = round(time.monotonic() - began_s, 2)
            site.wait_handed_over()
            waited_s, began_s = [each.cpu_wait_s() for each in endpoints.values()], time.monotonic()
            cases = survivors(endpoints.values())
            waits_s = (each.cpu_wait_s() - before for each, before in zip(endpoints.values(), waited_s, strict=True))
            return Outcome(
                event=name,
                replication=replication,
                took_s=took_s,
                cases=cases,
                datapath=datapath,
                gateway_ports=gateway_ports,
                cpu_wait_share=round(max(waits_s) / (time.monotonic() - began_s), 2),
            )

        def cut_power() -> None:
            site.lab.power_off(first)
            wait_until(f"{ROUTER} is active on {other}", lambda: site.active() == other)

        open_cases(endpoints, connections)
        time.sleep(idle_s if event == DRAIN else max(idle_s, MIN_AGE_S[datapath]))
        if event == POWER_LOSS:
            outcomes = [after(event, cut_power)]
        else:
            outcomes = [after(event, lambda: site.move("drain", node=first))]
            site.api.post("/v1/gateways/undrain", {"node": first})
            if replication != "off":
                site.wait_healthy()
                outcomes.append(after(FAILBACK, lambda: site.move("move", router=site.first_port(), to=first)))
        if replication != "off":
            outcomes[-1] = replace(outcomes[-1], resets=deliver_resets(endpoints.values()))
    if event == POWER_LOSS:
        site.lab.power_on(first)
    site.wait_healthy()
    return outcomes
