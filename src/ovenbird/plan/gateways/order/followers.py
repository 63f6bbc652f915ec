"""Tells whether the hosts that use a router would follow it to another gateway (ADR 0062). Pure.

A host sends by the priorities that its ovn-controller last saw. Only a round trip shows that it would see new ones:
the controller increments nb_cfg, and the host confirms that in SB.
"""

import math
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property

from ovenbird.model.reports.facts import CONNECTED
from ovenbird.plan.gateways.snapshot import Snapshot, answering_hosts


@dataclass(frozen=True, slots=True, kw_only=True)
class Confirmations:
    """The state that is kept between decisions. Times are monotonic."""

    numbers: Mapping[str, int] = field(default_factory=dict)
    at_s: Mapping[str, float] = field(default_factory=dict)
    """Host -> when its nb_cfg was last seen to change."""


def observe(before: Confirmations, snapshot: Snapshot, now_s: float) -> Confirmations:
    """Return the state after a snapshot."""
    if snapshot.confirmed == before.numbers:
        return before
    at_s = {
        host: before.at_s.get(host, -math.inf) if before.numbers.get(host, number) == number else now_s
        for host, number in snapshot.confirmed.items()
    }
    return Confirmations(numbers=snapshot.confirmed, at_s=at_s)


@dataclass(frozen=True, eq=False)
class Followers:
    """The hosts that must follow each gateway port. They are looked up only when a router is about to move."""

    snapshot: Snapshot
    confirmations: Confirmations
    dead: frozenset[str]

    def unconfirmed(self, ports: Iterable[str], since_s: float) -> frozenset[str]:
        """Return the hosts that must follow these ports, and have confirmed no nb_cfg after a time."""
        hosts = set[str]()
        for port in ports:
            hosts |= self._senders.get(port, frozenset())
            # An active gateway that does not learn of the move would keep answering beside the new one.
            active = self.snapshot.active.get(port)
            if active is not None and not self._has_failed_controller(active):
                hosts.add(active)
        at_s = self.confirmations.at_s
        return frozenset(host for host in hosts & self._forwarding if at_s.get(host, -math.inf) <= since_s)

    def can_confirm(self, hosts: Collection[str]) -> bool:
        """Return whether a new nb_cfg would tell more. It does not while all these hosts lack the current one."""
        return any(self.snapshot.confirms.get(host) for host in hosts)

    @cached_property
    def _senders(self) -> Mapping[str, frozenset[str]]:
        return self.snapshot.senders()

    @cached_property
    def _forwarding(self) -> frozenset[str]:
        """The hosts that are alive and have flows. A switch that is held has none yet."""
        reports = self.snapshot.reports.items()
        reporting = {name for name, report in reports if report.has_heartbeat}
        held = {name for name, report in reports if report.has_heartbeat and report.facts.held}
        return frozenset((reporting | answering_hosts(self.snapshot)) - held - self.dead)

    def _has_failed_controller(self, gateway: str) -> bool:
        """Whether its agent knows that. The agent then mutes the routers that other gateways claim."""
        report = self.snapshot.reports.get(gateway)
        return report is not None and report.has_heartbeat and report.facts.controller not in (None, CONNECTED)
