"""Tells whether the hosts that use a router would follow it to another gateway (ADR 0062). Pure.

A host sends by the priorities that its ovn-controller last saw. Only a round trip shows that it would see new ones:
the controller increments nb_cfg, and the host confirms that in SB.
"""

import math
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property

from ovenbird.plan.gateways.snapshot import Snapshot, answering_hosts, cut_off_hosts, must_follow

STRANDED_S = 10.0
"""How long a host must have lacked SB before a router returns for it. It may wait 8 s before it reconnects."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Confirmations:
    """The state that is kept between decisions. Times are monotonic."""

    numbers: Mapping[str, int] = field(default_factory=dict)
    at_s: Mapping[str, float] = field(default_factory=dict)
    """Host -> when its nb_cfg was last seen to change."""
    cut_off_s: Mapping[str, float] = field(default_factory=dict)
    """Host -> since when it has been one of the `cut_off_hosts`, or down afterwards."""


def observe(before: Confirmations, snapshot: Snapshot, now_s: float) -> Confirmations:
    """Return the state after a snapshot."""
    cut_off, reports = cut_off_hosts(snapshot), snapshot.reports
    silent = {host for host in before.cut_off_s if host in reports and not reports[host].has_heartbeat}
    cut_off_s = {host: before.cut_off_s.get(host, now_s) for host in cut_off | silent}
    if (snapshot.confirmed, cut_off_s) == (before.numbers, before.cut_off_s):
        return before
    at_s = {
        host: before.at_s.get(host, -math.inf) if before.numbers.get(host, number) == number else now_s
        for host, number in snapshot.confirmed.items()
    }
    return Confirmations(numbers=snapshot.confirmed, at_s=at_s, cut_off_s=cut_off_s)


def stranded(confirmations: Confirmations, stalled: Iterable[str], now_s: float) -> frozenset[str]:
    """Return those of the stalled hosts that are not about to reconnect."""
    return frozenset(host for host in stalled if now_s - confirmations.cut_off_s.get(host, now_s) >= STRANDED_S)


@dataclass(frozen=True, eq=False)
class Followers:
    """The hosts that must follow each gateway port. They are looked up only when a router is about to move."""

    snapshot: Snapshot
    confirmations: Confirmations
    dead: frozenset[str]
    stranded: frozenset[str]

    def unconfirmed(self, ports: Iterable[str], gateway: str, since_s: float) -> frozenset[str]:
        """Return the hosts that must follow these ports to a gateway, and have confirmed no nb_cfg after a time."""
        hosts = {gateway}.union(*(must_follow(self.snapshot, port, self._senders.get(port, ())) for port in ports))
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
