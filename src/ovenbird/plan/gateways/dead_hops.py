"""Static routes of which one next hop is dead while another leads to the same prefix: the dead one is taken out.

OVN spreads flows over all routes to a prefix, and loses those of a next hop that does not answer. Whether it does is
what the gateway measures that carries the router's leg, and of a workload its host. Unknown changes nothing;
back is who has answered for the hold-down that gateways have, too. Where all next hops to a prefix are dead, all their
routes stay.
Pure; moments are of any clock that only goes forward.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, replace

from ovenbird.model.facts import State
from ovenbird.model.objects import ExternalNetwork, Route, Router
from ovenbird.plan.declared.gateway_ports import gateway_port_names, gateway_port_networks, is_pinned
from ovenbird.plan.declared.inventory import InventoryView
from ovenbird.plan.declared.port_security import next_hop_ports
from ovenbird.plan.gateways.hold_down import HoldDown
from ovenbird.plan.gateways.next_hops import watched_routes

HopKey = tuple[str, str]
"""(leg, address of a next hop behind it)"""


@dataclass(frozen=True, slots=True, kw_only=True)
class HopStatus:
    """What is thought of a next hop that has been silent."""

    is_withdrawn: bool = True
    recovered_since_s: float | None = None
    """While it is out: since when it answers."""
    failures_s: tuple[float, ...] = ()
    """When it was taken out, lately."""


def evaluate(
    told: Mapping[HopKey, State], before: Mapping[HopKey, HopStatus], now_s: float, hold_down: HoldDown
) -> dict[HopKey, HopStatus]:
    """Return the next hops that are out, or were lately; `told` has all that are watched."""
    found = {}
    for spot, state in told.items():
        hop = _evaluate_hop(before.get(spot, HopStatus(is_withdrawn=False)), state, now_s, hold_down)
        if hop.is_withdrawn or hop.failures_s:
            found[spot] = hop
    return found


def _evaluate_hop(hop: HopStatus, state: State, now_s: float, hold_down: HoldDown) -> HopStatus:
    if not hop.is_withdrawn:
        if state is State.BAD:
            return HopStatus(failures_s=hold_down.add_failure(hop.failures_s, now_s))
        return replace(hop, failures_s=tuple(at_s for at_s in hop.failures_s if at_s > now_s - hold_down.memory_s))
    if state is not State.OK:
        return replace(hop, recovered_since_s=None)
    since_s = now_s if hop.recovered_since_s is None else hop.recovered_since_s
    return replace(
        hop, recovered_since_s=since_s, is_withdrawn=now_s - since_s < hold_down.duration_s(hop.failures_s, now_s)
    )


RouteKey = tuple[str, str]
"""Of a route: the prefix, and the next hop."""


def installed(routes: Iterable[RouteKey], silent: frozenset[str]) -> tuple[RouteKey, ...]:
    """Return the routes that OVN is to have; `silent`: next hops that are out."""
    routes = tuple(routes)
    alive = {to for to, via in routes if via not in silent}
    return tuple((to, via) for to, via in routes if via not in silent or to not in alive)


def dead_hops_of(router: str, spec: Router, silent: Mapping[str, frozenset[str]]) -> frozenset[str]:
    """Return the next hops that are out for any leg of a router."""
    return frozenset[str]().union(*(silent.get(leg, frozenset()) for leg in gateway_port_names(router, spec)))


def shared_hops(inventory: InventoryView) -> dict[HopKey, str]:
    """Return the next hops to watch, those of prefixes with several routes, and what their measurements are called."""
    found: dict[HopKey, str] = {}
    for name, declared in inventory.of_kind("Router").items():
        spec, several = declared.spec, _ecmp_prefixes(declared.spec)
        if not several or not isinstance(spec, Router):
            continue
        for leg, network in zip(gateway_port_names(name, spec), gateway_port_networks(spec), strict=True):
            external = inventory.spec(ExternalNetwork, network)
            watched = watched_routes(spec, network, external) if external is not None else {}
            found |= {(leg, route.via): what for route, what in watched.items() if route.to in several}
    return found


def workload_hops(inventory: InventoryView) -> dict[HopKey, str]:
    """Return the next hops of such prefixes that are workloads, with their ports."""
    found: dict[HopKey, str] = {}
    for name, declared in inventory.of_kind("Router").items():
        spec, several = declared.spec, _ecmp_prefixes(declared.spec)
        if not several or not isinstance(spec, Router) or not spec.externals or is_pinned(spec):
            continue
        networks = [network.key for network in inventory.networks_of(name)]
        for route in spec.routes:
            port = next(next_hop_ports((route,), networks, inventory), None) if route.to in several else None
            if port is not None:
                found[gateway_port_names(name, spec)[0], route.via] = port.name
    return found


def workload_state(told: Mapping[str, State], dead: Collection[str], attached_to: str = "") -> State:
    """Return how a workload is that is a next hop.

    `told`: what each host says that has it, or had it last; unknown of a host whose agent is silent.
    """
    states = {state for host, state in told.items() if host not in dead}
    for state in (State.OK, State.UNKNOWN, State.BAD):
        if state in states:
            return state
    if attached_to:
        return State.BAD if attached_to in dead else State.OK
    return State.BAD if told else State.UNKNOWN


def _ecmp_prefixes(spec: object) -> set[str]:
    """Return the prefixes to which a router has more than one route."""
    return {to for to, count in Counter(route.to for route in _routes(spec)).items() if count > 1}


def _routes(spec: object) -> tuple[Route, ...]:
    return spec.routes if isinstance(spec, Router) else ()
