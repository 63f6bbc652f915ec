"""The acting controller's memory of static routes' next hops that are dead (`ovenbird.plan.gateways.dead_hops`).

What is out is written to NB beside the leg's gateways, so that the next controller goes on from there. It must never
act by itself.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping

from ovenbird.controller.declared.problems import ObjectProblem
from ovenbird.controller.declared.state import DeclaredState
from ovenbird.controller.events import ROUTE_BACK, ROUTE_OUT, Events
from ovenbird.model.facts import State
from ovenbird.model.objects import Key, Router
from ovenbird.plan.declared.gateway_ports import router_of
from ovenbird.plan.declared.inventory import InventoryView
from ovenbird.plan.gateways.dead_hops import (
    HopKey,
    HopStatus,
    RouteKey,
    evaluate,
    installed,
    shared_hops,
    workload_hops,
    workload_state,
)
from ovenbird.plan.gateways.health import FRESH_S, Measurements
from ovenbird.plan.gateways.hold_down import HoldDown


class DeadHops:
    """Next hops that are out, kept from one look to the next."""

    def __init__(self, events: Events, hold_down: HoldDown) -> None:
        self._events = events
        self._hold_down = hold_down
        self._hops: dict[HopKey, HopStatus] = {}
        self._watched: dict[HopKey, str] = {}
        """Next hop -> what its measurement is called."""
        self._workloads: dict[HopKey, str] = {}
        """Next hop -> its port, if it is a workload."""
        self.withdrawn: Mapping[str, frozenset[str]] = {}
        """Leg -> next hops that are out."""

    def restore(self, out: Mapping[str, frozenset[str]]) -> None:
        """Start from what NB holds: another controller acted before."""
        self._hops = {(leg, via): HopStatus() for leg, hops in out.items() for via in hops}
        self.withdrawn = _by_gateway_port(self._hops)

    def watch(self, inventory: InventoryView) -> None:
        """Take in which next hops there are now."""
        self._watched, self._workloads = shared_hops(inventory), workload_hops(inventory)

    def update(
        self,
        carriers: Mapping[str, str | None],
        sights: Mapping[str, Measurements],
        workload: Callable[[str], State],
        now_s: float,
    ) -> frozenset[Key]:
        """Take in what gateways measure; return the routers whose routes change. `now_s` is monotonic.

        `workload` tells how that of a port is.
        """
        told = {
            spot: _reported_state(sights.get(carriers.get(spot[0]) or ""), what) for spot, what in self._watched.items()
        }
        told |= {spot: workload(port) for spot, port in self._workloads.items()}
        before, self._hops = self.withdrawn, evaluate(told, self._hops, now_s, self._hold_down)
        self.withdrawn = _by_gateway_port(self._hops)
        changed = {leg for leg in before.keys() | self.withdrawn.keys() if before.get(leg) != self.withdrawn.get(leg)}
        for leg in sorted(changed):
            was, now = before.get(leg, frozenset()), self.withdrawn.get(leg, frozenset())
            for name, hops in ((ROUTE_OUT, now - was), (ROUTE_BACK, was - now)):
                for via in sorted(hops):
                    self._events.emit(name, router=leg, via=via)
        return frozenset(Key("Router", router_of(leg)) for leg in changed)

    def troubles(self, state: DeclaredState) -> dict[Key, tuple[ObjectProblem, ...]]:
        """Return what is to be said of routers with a route that is out."""
        found: dict[Key, dict[RouteKey, ObjectProblem]] = {}
        for leg, silent in sorted(self.withdrawn.items()):
            key = Key("Router", router_of(leg))
            if (spec := state.inventory.spec(Router, key.name)) is None:
                continue
            routes = [(route.to, route.via) for route in spec.routes]
            there = installed(routes, silent)
            for to, via in (route for route in routes if route not in there):
                others = " and ".join(other for prefix, other in there if prefix == to)
                detail = f"the route to {to} via {via} is out: {via} does not answer, and traffic goes via {others}"
                found.setdefault(key, {})[to, via] = ObjectProblem("next_hop_silent", detail)
        return {key: tuple(troubles.values()) for key, troubles in found.items()}


def observed_workload_state(state: DeclaredState, dead: Collection[str], now_s: float, port: str) -> State:
    """Return how a workload is, by what its host tells; `now_s` is unix time."""
    told = {
        name: node.facts.workload_hops[port].state if node.age_s(now_s) <= FRESH_S else State.UNKNOWN
        for name, node in state.nodes.items()
        if port in node.facts.workload_hops
    }
    there = state.attachments.get(port)
    return workload_state(told, dead, there.node if there else "")


def _reported_state(sight: Measurements | None, what: str) -> State:
    """Return what the gateway says that carries the leg."""
    findings = sight.physnets.values() if sight is not None and sight.is_fresh else ()
    return next((each[what].state for each in findings if what in each), State.UNKNOWN)


def _by_gateway_port(hops: Mapping[HopKey, HopStatus]) -> dict[str, frozenset[str]]:
    found: dict[str, set[str]] = {}
    for (leg, via), hop in hops.items():
        if hop.is_withdrawn:
            found.setdefault(leg, set()).add(via)
    return {leg: frozenset(vias) for leg, vias in found.items()}
