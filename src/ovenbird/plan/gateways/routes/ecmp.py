"""Withdraws ECMP routes whose next hop is dead, and restores them after it recovers.

OVN spreads flows over all routes to a prefix, so the flows of a dead next hop are lost. The active gateway probes
external next hops, and a workload's host probes the workload. Unknown state changes nothing. A next hop is restored
after the same hold-down as a gateway, unless it has only been waiting for its workload to start. If all next hops of a
prefix are dead, all its routes stay. They also return together, because a route whose next hop answers must never be
removed.

Pure; times are from any monotonic clock.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, replace
from itertools import product

from ovenbird.model.objects.kinds import ExternalNetwork, Route, Router
from ovenbird.model.reports.facts import State
from ovenbird.plan.gateways.hysteresis import HoldDown
from ovenbird.plan.gateways.routes.next_hops import watched_routes
from ovenbird.plan.objects.gateway_ports import gateway_port_names, gateway_port_networks
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.port_settings import next_hop_ports

HopKey = tuple[str, str]
"""(gateway port, next hop address)"""
Alternatives = Mapping[HopKey, Collection[frozenset[HopKey]]]
"""Next hop -> all next hops of each prefix for which it is one of several."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HopStatus:
    """The state of a next hop that failed recently."""

    is_withdrawn: bool = True
    recovered_since_s: float | None = None
    """While it is withdrawn: since when it has been responding."""
    failures_s: tuple[float, ...] = ()
    """The recent times at which it was withdrawn."""
    is_unbound: bool = False
    """Whether it is withdrawn only because no host has had its port, which is no failure."""


_IN_USE = HopStatus(is_withdrawn=False)


def evaluate(
    reported: Mapping[HopKey, State | None],
    before: Mapping[HopKey, HopStatus],
    now_s: float,
    hold_down: HoldDown,
    ecmp: Alternatives,
) -> dict[HopKey, HopStatus]:
    """Return the next hops that are or recently were withdrawn. `reported` has the state of all monitored ones."""
    hops = {key: _evaluate_hop(before.get(key, _IN_USE), state, now_s, hold_down) for key, state in reported.items()}
    was_in_use = {key for key in hops if not before.get(key, _IN_USE).is_withdrawn}
    in_use = {key for key, hop in hops.items() if not hop.is_withdrawn}
    for key in hops.keys() - in_use:
        # Its route has stayed because all were withdrawn, and the end of another one's hold-down would remove it now.
        is_displaced = any(group.isdisjoint(was_in_use) and not group.isdisjoint(in_use) for group in ecmp.get(key, ()))
        if is_displaced and reported[key] is State.OK:
            hops[key] = replace(_IN_USE, failures_s=hops[key].failures_s)
    return {key: hop for key, hop in hops.items() if hop.is_withdrawn or hop.failures_s}


def _evaluate_hop(hop: HopStatus, state: State | None, now_s: float, hold_down: HoldDown) -> HopStatus:
    if hop.is_unbound:
        return replace(hop, is_withdrawn=False, is_unbound=False) if state is State.OK else hop
    if not hop.is_withdrawn:
        if state is None:
            return HopStatus(failures_s=hop.failures_s, is_unbound=True)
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
"""(prefix, next hop)"""


def installed(routes: Iterable[RouteKey], dead: frozenset[str]) -> tuple[RouteKey, ...]:
    """Return the routes to install in OVN, given the withdrawn next hops in `dead`."""
    routes = tuple(routes)
    alive = {to for to, via in routes if via not in dead}
    return tuple((to, via) for to, via in routes if via not in dead or to not in alive)


def dead_hops_of(router: str, spec: Router, dead: Mapping[str, frozenset[str]]) -> frozenset[str]:
    """Return the next hops that are withdrawn for any of a router's gateway ports."""
    return frozenset[str]().union(*(dead.get(owner, frozenset()) for owner in _hop_owners(router, spec)))


def _hop_owners(router: str, spec: Router) -> tuple[str, ...]:
    """Return the names under which next hops are withdrawn: the gateway ports, or the router if it has none."""
    return gateway_port_names(router, spec) or (router,)


def shared_hops(inventory: InventoryView) -> dict[HopKey, str]:
    """Return the external next hops of ECMP routes, each with its measurement name."""
    found: dict[HopKey, str] = {}
    for name, declared in inventory.of_kind("Router").items():
        spec, several = declared.spec, _ecmp_prefixes(declared.spec)
        if not several or not isinstance(spec, Router):
            continue
        for gateway_port, network in zip(gateway_port_names(name, spec), gateway_port_networks(spec), strict=True):
            external = inventory.spec(ExternalNetwork, network)
            watched = watched_routes(spec, network, external) if external is not None else {}
            found |= {(gateway_port, route.via): what for route, what in watched.items() if route.to in several}
    return found


def alternatives(inventory: InventoryView) -> Alternatives:
    """Return the next hops of all ECMP routes, each with those that share a prefix with it."""
    found: dict[HopKey, list[frozenset[HopKey]]] = {}
    for name, declared in inventory.of_kind("Router").items():
        if isinstance(spec := declared.spec, Router):
            for owner, prefix in product(_hop_owners(name, spec), sorted(_ecmp_prefixes(spec))):
                group = frozenset((owner, route.via) for route in spec.routes if route.to == prefix)
                for key in group:
                    found.setdefault(key, []).append(group)
    return found


def workload_hops(inventory: InventoryView) -> dict[HopKey, str]:
    """Return the next hops of ECMP routes that are workloads, each with its port."""
    found: dict[HopKey, str] = {}
    for name, declared in inventory.of_kind("Router").items():
        spec, several = declared.spec, _ecmp_prefixes(declared.spec)
        if not several or not isinstance(spec, Router):
            continue
        networks = [network.key for network in inventory.networks_of(name)]
        for route in spec.routes:
            port = next(next_hop_ports((route,), networks, inventory), None) if route.to in several else None
            if port is not None:
                found[_hop_owners(name, spec)[0], route.via] = port.name
    return found


def workload_state(reported: Mapping[str, State], dead: Collection[str], host: str | None) -> State | None:
    """Return the state of a workload that is a next hop, or None if no host has it.

    `reported` has the state from each host that has or last had the workload; it is unknown without a heartbeat.
    `host` has bound its port, as for a load balancer target; "" if none has, and None if SB cannot be read.
    """
    states = {state for host, state in reported.items() if host not in dead}
    for state in (State.OK, State.UNKNOWN, State.BAD):
        if state in states:
            return state
    if host:
        return State.BAD if host in dead else State.OK
    if reported:
        return State.BAD
    return State.UNKNOWN if host is None else None


def _ecmp_prefixes(spec: object) -> set[str]:
    """Return the prefixes to which a router has more than one route."""
    return {to for to, count in Counter(route.to for route in _routes(spec)).items() if count > 1}


def _routes(spec: object) -> tuple[Route, ...]:
    return spec.routes if isinstance(spec, Router) else ()
