"""Tracks gateway health in the active controller: evaluates host reports and emits an event for each change.

A newly elected controller starts with empty state. That is safe: a failing check is still in the host reports, and a
gateway that was only in hold-down keeps its position in NB. This module never moves a router.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterable, Mapping
from functools import partial

from ovenbird.controller.events import GATEWAY_FIT, GATEWAY_UNFIT, Events
from ovenbird.controller.gateways.foreign_ports import NO_PORTS
from ovenbird.controller.gateways.scheduler import health_requirements
from ovenbird.controller.gateways.view import GatewayView
from ovenbird.controller.store.records import NodeRecord
from ovenbird.controller.store.state import DeclaredState
from ovenbird.model.cluster import Cluster, Role
from ovenbird.model.reports.heartbeat import REPORT_VALID_S, is_reporting
from ovenbird.plan.gateways import health
from ovenbird.plan.gateways.failback import Gateways
from ovenbird.plan.gateways.foreign_lists import ForeignPort
from ovenbird.plan.gateways.foreign_states import foreign_requirements
from ovenbird.plan.gateways.health import HealthKey, HealthPolicy, HealthStatus, Measurements, Requirements
from ovenbird.plan.gateways.hysteresis import HoldDown
from ovenbird.plan.gateways.ranking import Ranking

LOSS = "loss"
RECHECK_S, CUT_RECHECK_S = 0.05, 0.2


class GatewayHealth:
    """The health status of each gateway, kept between evaluations."""

    def __init__(
        self, cluster: Cluster, events: Events, foreign: Callable[[], Mapping[str, ForeignPort]] = lambda: NO_PORTS
    ) -> None:
        self._foreign = foreign
        self._foreign_read = NO_PORTS
        self._cluster = cluster
        self._events = events
        self._policy = HealthPolicy(hold_down=HoldDown.of(cluster.gateways))
        self._evaluated_s = 0.0
        self.ranking = Ranking(self._policy.hold_down)
        self._found: dict[HealthKey, HealthStatus] = {}
        self._needs: tuple[int, dict[str, Requirements]] = (-1, {})
        """Revision of the desired state, and the requirements of each gateway port at that revision."""
        self.measurements: dict[str, Measurements] = {}
        """Each gateway's measurements at the last evaluation."""
        self.statuses: dict[tuple[str, str], HealthStatus] = {}
        """(gateway, physical network) -> its status for one of the routers there that must avoid it."""

    @property
    def unhealthy(self) -> dict[str, frozenset[str]]:
        """Gateway port -> gateways to avoid while others are available. Ports without such gateways are omitted."""
        found = health.unhealthy_gateways(self._found)
        failing = {port: found[need] for port, need in self._needs[1].items() if need in found} if found else {}
        return self.ranking.unhealthy(failing)

    @property
    def next_check_s(self) -> float:
        """The maximum time until the next evaluation."""
        if health.is_waiting(self._found, self._evaluated_s, self._policy):
            return RECHECK_S
        return CUT_RECHECK_S if self.ranking.cuts.suspects.keys() - self.ranking.cuts.confirmed else math.inf

    def evaluate(
        self, state: DeclaredState, view: GatewayView, gateways: Gateways, now_s: float, *, requirements_changed: bool
    ) -> None:
        """Evaluate the host reports, and emit an event for each gateway whose health changed.

        `now_s` is monotonic. `requirements_changed` means that the routers' requirements must be read again.
        """
        self._evaluated_s = now_s
        seen, before = gateway_measurements(self._cluster, state.nodes, time.time()), self.statuses
        self.measurements = {one.name: one for one in seen}
        needs = dict.fromkeys((self.requirements(state) if requirements_changed else self._needs[1]).values())
        self._found = health.evaluate(seen, needs, self._found, now_s, self._policy)
        paths, away = partial(view.paths, self._needs[1]), gateways.dead | gateways.drained
        self.ranking.update(paths, seen, view.reports(), away, now_s)
        self.statuses = {
            (name, physnet): HealthStatus(cause=LOSS, why=why)
            for port, avoided in self.ranking.lossy.items()
            for name, why in avoided.items()
            for physnet in (self._needs[1][port].physnets if port in self._needs[1] else ())
        } | _by_physnet(self._found, seen)
        for gateway, physnet in sorted(before.keys() | self.statuses.keys()):
            was, now = (known.get((gateway, physnet), HealthStatus()) for known in (before, self.statuses))
            if was.is_healthy != now.is_healthy:
                name, why = (GATEWAY_FIT, was.why) if now.is_healthy else (GATEWAY_UNFIT, now.why)
                self._events.emit(name, gateway=gateway, physnet=physnet, why=why)

    def failed_check(self, port: str, gateway: str) -> tuple[str, int] | None:
        """Return the check that made a gateway unhealthy and for how many ms it has failed; None if it is healthy."""
        need = self._needs[1].get(port)
        status = self._found.get((gateway, need), HealthStatus()) if need is not None else HealthStatus()
        if status.cause not in status.failing_since_s:
            cuts, is_avoided = self.ranking.cuts, gateway in self.ranking.lossy.get(port, ())
            since_s = [cuts.suspects[link][0] for link in cuts.confirmed if link[0] == gateway and is_avoided]
            return (health.TUNNELS, round(1000 * (time.monotonic() - max(since_s)))) if since_s else None
        return status.cause, round(1000 * (time.monotonic() - status.failing_since_s[status.cause]))

    def failed_checks(
        self, state: DeclaredState, unhealthy: Mapping[str, Mapping[str, str]]
    ) -> dict[str, dict[str, str]]:
        """Return the failed checks or the hold-down reason by gateway port and gateway, omitting healthy gateways.

        Every central host knows the failed checks, but only the active controller knows the hold-downs. `unhealthy` is
        the active controller's report, by gateway and physical network.
        """
        seen = gateway_measurements(self._cluster, state.nodes, time.time())
        known: dict[Requirements, dict[str, str]] = {}
        for need in dict.fromkeys(self.requirements(state).values()):
            reasons = {one.name: "; ".join(health.failed_checks(one, need)) for one in seen}
            reasons |= {
                name: why
                for name in reasons
                for where in need.physnets
                if (why := unhealthy.get(name, {}).get(where, ""))
            }
            reasons |= {name: why for name in reasons if (why := self._found.get((name, need), HealthStatus()).why)}
            known[need] = {name: why for name, why in reasons.items() if why}
        ports = self.requirements(state).items()
        return {port: found for port, need in ports if (found := self.ranking.lossy.get(port, {}) | known[need])}

    def reset(self) -> None:
        """Discard all state, because another controller is now active."""
        self._found, self.statuses, self.ranking = {}, {}, Ranking(self._policy.hold_down)

    def requirements(self, state: DeclaredState) -> dict[str, Requirements]:
        """Return the requirements of each gateway port."""
        foreign = self._foreign()
        if self._needs[0] != state.revision or foreign is not self._foreign_read:
            needs = foreign_requirements(foreign.values(), state.inventory) | health_requirements(state.inventory)
            self._needs, self._foreign_read = (state.revision, needs), foreign
        return self._needs[1]


def _by_physnet(
    found: Mapping[HealthKey, HealthStatus], seen: Iterable[Measurements]
) -> dict[tuple[str, str], HealthStatus]:
    """Return one unhealthy status for each gateway and physical network that has any."""
    physnets = {one.name: one.physnets for one in seen}
    return {
        (name, physnet): status
        for (name, need), status in found.items()
        for physnet in need.physnets
        if not status.is_healthy and status.cause in physnets.get(name, {}).get(physnet, {status.cause: None})
    }


def gateway_measurements(cluster: Cluster, nodes: Mapping[str, NodeRecord], now_s: float) -> tuple[Measurements, ...]:
    """Return the measurements of each gateway. `now_s` is Unix time."""
    found = []
    for host in cluster.hosts:
        node = nodes.get(host.name)
        if Role.GATEWAY in host.roles:
            reported = node.facts.fitness.by_physnet() if node is not None else {}
            physnets = {physnet: reported.get(physnet, {}) for physnet in sorted(host.physnets)}
            fresh = node is not None and is_reporting(node.age_s(now_s), REPORT_VALID_S)
            found.append(Measurements(name=host.name, is_fresh=fresh, physnets=physnets))
    return health.corroborated(found)
