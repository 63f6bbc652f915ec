"""The acting controller's memory of which gateways are fit: feeds agents' facts to the judgement, tells its changes.

It starts from nothing with each leadership: what is bad is bad in the facts, too, and what is only held down stays
where NB has it. Must never act by itself.
"""

from __future__ import annotations

import math
import time
from collections.abc import Iterable, Mapping

from ovenbird.controller.declared.records import NodeRecord
from ovenbird.controller.declared.state import DeclaredState
from ovenbird.controller.events import GATEWAY_FIT, GATEWAY_UNFIT, Events
from ovenbird.controller.gateways.scheduler import health_requirements
from ovenbird.model.cluster import Cluster, Role
from ovenbird.plan.gateways import health
from ovenbird.plan.gateways.health import FRESH_S, HealthKey, HealthPolicy, HealthStatus, Measurements, Requirements
from ovenbird.plan.gateways.hold_down import HoldDown

RECHECK_S = 0.05


class GatewayHealth:
    """Verdicts on gateways, kept from one look to the next."""

    def __init__(self, cluster: Cluster, events: Events) -> None:
        self._cluster = cluster
        self._events = events
        self._policy = HealthPolicy(hold_down=HoldDown.of(cluster.gateways))
        self._evaluated_s = 0.0
        self._found: dict[HealthKey, HealthStatus] = {}
        self._needs: tuple[int, dict[str, Requirements]] = (-1, {})
        """Revision of the declared state -> what each leg needs."""
        self.measurements: dict[str, Measurements] = {}
        """What gateways measured, at the latest look."""
        self.statuses: dict[tuple[str, str], HealthStatus] = {}
        """(gateway, physical network) -> the verdict for some router there that has to avoid it."""

    @property
    def unhealthy(self) -> dict[str, frozenset[str]]:
        """Leg -> gateways that must not carry it while others can; legs without such are left out."""
        found = health.unhealthy_gateways(self._found)
        return {leg: found[need] for leg, need in self._needs[1].items() if need in found} if found else {}

    @property
    def next_check_s(self) -> float:
        """Longest time until the next look."""
        return RECHECK_S if health.is_waiting(self._found, self._evaluated_s, self._policy) else math.inf

    def evaluate(self, state: DeclaredState, now_s: float, *, anew: bool) -> None:
        """Look at what the agents tell, and tell who became fit or unfit. `now_s` is monotonic.

        `anew`: what routers need may have changed.
        """
        self._evaluated_s = now_s
        seen, before = gateway_measurements(self._cluster, state.nodes, time.time()), self.statuses
        self.measurements = {one.name: one for one in seen}
        needs = dict.fromkeys((self.requirements(state) if anew else self._needs[1]).values())
        self._found = health.evaluate(seen, needs, self._found, now_s, self._policy)
        self.statuses = _by_physnet(self._found, seen)
        for gateway, physnet in sorted(before.keys() | self.statuses.keys()):
            was, now = (known.get((gateway, physnet), HealthStatus()) for known in (before, self.statuses))
            if was.is_healthy != now.is_healthy:
                name, why = (GATEWAY_FIT, was.why) if now.is_healthy else (GATEWAY_UNFIT, now.why)
                self._events.emit(name, gateway=gateway, physnet=physnet, why=why)

    def failed_check(self, leg: str, gateway: str) -> tuple[str, int] | None:
        """Return for what a gateway is unfit, and for how many milliseconds that has been told; None if it is fit."""
        need = self._needs[1].get(leg)
        verdict = self._found.get((gateway, need), HealthStatus()) if need is not None else HealthStatus()
        if verdict.cause not in verdict.failing_since_s:
            return None
        return verdict.cause, round(1000 * (time.monotonic() - verdict.failing_since_s[verdict.cause]))

    def failed_checks(self, state: DeclaredState, unfit: Mapping[str, Mapping[str, str]]) -> dict[str, dict[str, str]]:
        """Return, by leg and gateway, what gateways lack that it needs, or for what they are held down; "" is left out.

        Every central host knows the former, only the acting controller the latter: `unfit` is what that one tells
        others, by gateway and physical network.
        """
        seen = gateway_measurements(self._cluster, state.nodes, time.time())
        known: dict[Requirements, dict[str, str]] = {}
        for need in dict.fromkeys(self.requirements(state).values()):
            told = {one.name: "; ".join(health.failed_checks(one, need)) for one in seen}
            told |= {
                name: why for name in told for where in need.physnets if (why := unfit.get(name, {}).get(where, ""))
            }
            told |= {name: why for name in told if (why := self._found.get((name, need), HealthStatus()).why)}
            known[need] = {name: why for name, why in told.items() if why}
        return {leg: known[need] for leg, need in self.requirements(state).items() if known[need]}

    def reset(self) -> None:
        """Start anew: another controller acts now."""
        self._found, self.statuses = {}, {}

    def requirements(self, state: DeclaredState) -> dict[str, Requirements]:
        """Return what each router's gateway port needs of its gateway."""
        if self._needs[0] != state.revision:
            self._needs = (state.revision, health_requirements(state.inventory))
        return self._needs[1]


def _by_physnet(
    found: Mapping[HealthKey, HealthStatus], seen: Iterable[Measurements]
) -> dict[tuple[str, str], HealthStatus]:
    """Return, by gateway and physical network, one of the verdicts that speak against it."""
    physnets = {one.name: one.physnets for one in seen}
    return {
        (name, physnet): verdict
        for (name, need), verdict in found.items()
        for physnet in need.physnets
        if not verdict.is_healthy and verdict.cause in physnets.get(name, {}).get(physnet, {verdict.cause: None})
    }


def gateway_measurements(cluster: Cluster, nodes: Mapping[str, NodeRecord], now_s: float) -> tuple[Measurements, ...]:
    """Return what is known of each gateway; `now_s` is unix time."""
    found = []
    for host in cluster.hosts:
        node = nodes.get(host.name)
        if Role.GATEWAY in host.roles:
            told = node.facts.fitness.by_physnet() if node is not None else {}
            physnets = {physnet: told.get(physnet, {}) for physnet in sorted(host.physnets)}
            fresh = node is not None and node.age_s(now_s) <= FRESH_S
            found.append(Measurements(name=host.name, is_fresh=fresh, physnets=physnets))
    return health.corroborated(found)
