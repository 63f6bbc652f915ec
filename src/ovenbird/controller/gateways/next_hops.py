"""Tracks the dead next hops of static routes in the active controller (`ovenbird.plan.gateways.dead_next_hops`).

Withdrawn next hops are stored in NB with the gateway port's group, so the next controller can resume from them. This
module never writes anything itself.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping

from ovenbird.controller.events import ROUTE_BACK, ROUTE_OUT, Events
from ovenbird.controller.store.problems import ObjectProblem
from ovenbird.controller.store.state import DeclaredState
from ovenbird.model.objects.kinds import Key, Router
from ovenbird.model.reports.facts import State
from ovenbird.model.reports.heartbeat import REPORT_VALID_S, is_reporting
from ovenbird.plan.gateways.dead_next_hops import (
    HopKey,
    HopStatus,
    RouteKey,
    evaluate,
    installed,
    shared_hops,
    workload_hops,
    workload_state,
)
from ovenbird.plan.gateways.health import Measurements
from ovenbird.plan.gateways.hysteresis import HoldDown
from ovenbird.plan.objects.gateway_ports import router_of
from ovenbird.plan.objects.inventory import InventoryView

BoundPorts = Callable[[], Mapping[str, str] | None]
"""Returns the host of each bound port, or None while SB cannot be read."""


class DeadHops:
    """The withdrawn next hops, kept between evaluations."""

    def __init__(self, events: Events, hold_down: HoldDown) -> None:
        self._events = events
        self._hold_down = hold_down
        self._hops: dict[HopKey, HopStatus] = {}
        self._watched: dict[HopKey, str] = {}
        """Next hop -> the name of its measurement."""
        self._workloads: dict[HopKey, str] = {}
        """Next hop -> its port, if it is a workload."""
        self.withdrawn: Mapping[str, frozenset[str]] = {}
        """Gateway port -> its withdrawn next hops."""

    def restore(self, withdrawn: Mapping[str, frozenset[str]]) -> None:
        """Resume from the withdrawn next hops that the previous controller recorded in NB."""
        self._hops = {(gateway_port, via): HopStatus() for gateway_port, hops in withdrawn.items() for via in hops}
        self.withdrawn = _by_gateway_port(self._hops)

    def watch(self, inventory: InventoryView) -> None:
        """Update the set of monitored next hops from the desired state."""
        self._watched, self._workloads = shared_hops(inventory), workload_hops(inventory)

    def update(
        self,
        active_gateways: Mapping[str, str | None],
        measurements: Mapping[str, Measurements],
        workload: Callable[[str], State | None],
        now_s: float,
    ) -> frozenset[Key]:
        """Evaluate the gateways' measurements, and return the routers whose routes change.

        `now_s` is monotonic. `workload` returns the state of the workload on a port.
        """
        reported: dict[HopKey, State | None] = {
            hop: _reported_state(measurements.get(active_gateways.get(hop[0]) or ""), what)
            for hop, what in self._watched.items()
        }
        reported |= {hop: workload(port) for hop, port in self._workloads.items()}
        before, self._hops = self.withdrawn, evaluate(reported, self._hops, now_s, self._hold_down)
        self.withdrawn = _by_gateway_port(self._hops)
        changed = {
            gateway_port
            for gateway_port in before.keys() | self.withdrawn.keys()
            if before.get(gateway_port) != self.withdrawn.get(gateway_port)
        }
        for gateway_port in sorted(changed):
            was, now = before.get(gateway_port, frozenset()), self.withdrawn.get(gateway_port, frozenset())
            for name, hops in ((ROUTE_OUT, now - was), (ROUTE_BACK, was - now)):
                for via in sorted(hops):
                    self._events.emit(name, router=gateway_port, via=via)
        return frozenset(Key("Router", router_of(gateway_port)) for gateway_port in changed)

    def troubles(self, state: DeclaredState) -> dict[Key, tuple[ObjectProblem, ...]]:
        """Return a problem report for each router with a withdrawn route."""
        found: dict[Key, dict[RouteKey, ObjectProblem]] = {}
        for gateway_port, dead in sorted(self.withdrawn.items()):
            key = Key("Router", router_of(gateway_port))
            if (spec := state.inventory.spec(Router, key.name)) is None:
                continue
            routes = [(route.to, route.via) for route in spec.routes]
            there = installed(routes, dead)
            for to, via in (route for route in routes if route not in there):
                others = " and ".join(other for prefix, other in there if prefix == to)
                detail = f"the route to {to} via {via} is withdrawn: {via} does not respond, so traffic uses {others}"
                found.setdefault(key, {})[to, via] = ObjectProblem("next_hop_silent", detail)
        return {key: tuple(troubles.values()) for key, troubles in found.items()}


def observed_workload_state(
    state: DeclaredState, dead: Collection[str], bound: BoundPorts, now_s: float, port: str
) -> State | None:
    """Return the `workload_state` of a port. `now_s` is Unix time."""
    reported = {
        name: node.facts.workload_hops[port].state if is_reporting(node.age_s(now_s), REPORT_VALID_S) else State.UNKNOWN
        for name, node in state.nodes.items()
        if port in node.facts.workload_hops
    }
    hosts = bound()
    return workload_state(reported, dead, None if hosts is None else hosts.get(port, ""))


def _reported_state(measurements: Measurements | None, what: str) -> State:
    """Return the state that the port's active gateway reports for a measurement."""
    findings = measurements.physnets.values() if measurements is not None and measurements.is_fresh else ()
    return next((each[what].state for each in findings if what in each), State.UNKNOWN)


def _by_gateway_port(hops: Mapping[HopKey, HopStatus]) -> dict[str, frozenset[str]]:
    found: dict[str, set[str]] = {}
    for (gateway_port, via), hop in hops.items():
        if hop.is_withdrawn:
            found.setdefault(gateway_port, set()).add(via)
    return {gateway_port: frozenset(vias) for gateway_port, vias in found.items()}
