"""Review rules for static routes: those that have no effect, and the translation of their prefixes (`routes[].snat`).

OVN selects a SNAT rule by the longest prefix that contains the source address, regardless of the route on which the
packet arrived. A translated prefix therefore captures every source inside it that has no rule of its own.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from dataclasses import dataclass
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network

from ovenbird.model.objects.kinds import Declared, ExternalNetwork, Key, Network, Route, Router
from ovenbird.plan.admission.findings import FieldRef
from ovenbird.plan.admission.review.concerns import Concern, Site
from ovenbird.plan.objects.gateway_ports import has_edge_routers
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.route_snat import route_translation, source_translation

Prefix = IPv4Network | IPv6Network


def route_concerns(declared: Declared, site: Site) -> Iterator[Concern]:
    """Yield the concerns about a router's static routes."""
    spec = declared.spec
    if not isinstance(spec, Router) or not spec.routes:
        return
    routes = _Routes(
        key=declared.key,
        spec=spec,
        view=site.view,
        connected=dict(_connected(declared.name, spec, site.view)),
        destinations={route: ip_network(route.to) for route in spec.routes},
        ordered=sorted(spec.routes, key=_start),
    )
    found = {each.identity: each for at in reversed(range(len(spec.routes))) for each in routes.concerns(at)}
    yield from reversed(found.values())  # once for all ECMP routes to a prefix


def _connected(router: str, spec: Router, view: InventoryView) -> Iterator[tuple[Prefix, FieldRef]]:
    """Yield the prefixes of the networks that a router is connected to, each with the field that declares it."""
    externals = (view.get(Key("ExternalNetwork", each.network)) for each in spec.externals)
    for each in (*view.networks_of(router), *externals):
        if each and isinstance(each.spec, Network | ExternalNetwork):
            yield ip_network(each.spec.cidr), FieldRef(each.key, ("cidr",))
            if each.spec.cidr6:
                yield ip_network(each.spec.cidr6), FieldRef(each.key, ("cidr6",))


def _start(route: Route) -> tuple[int, int]:
    prefix = ip_network(route.to)
    return int(prefix.version), int(prefix.network_address)


def _contains(outer: Prefix, inner: Prefix) -> bool:
    return outer.prefixlen <= inner.prefixlen and inner.network_address in outer


@dataclass(frozen=True, slots=True, kw_only=True)
class _Routes:
    """The routes of one router."""

    key: Key
    spec: Router
    view: InventoryView
    connected: dict[Prefix, FieldRef]
    destinations: dict[Route, Prefix]
    ordered: list[Route]
    """Sorted by `_start`, so that the routes are not compared in pairs."""

    def concerns(self, at: int) -> Iterator[Concern]:
        route = self.spec.routes[at]
        place = FieldRef(self.key, ("routes", at, "snat"))
        if network := self.connected.get(self.destinations[route]):
            yield self._shadowed(route, FieldRef(self.key, ("routes", at, "to")), network)
        if route.snat and (obstacle := next(self._obstacles(route), None)):
            why, hint, *others = obstacle
            message = f"{route.to} cannot be translated: {why}"
            yield Concern(rule="route.snat", message=message, places=(place, *others), hint=hint, is_refused=True)
        elif route.snat is None and self._is_left_out(route):
            message = f"{route.to} is not translated (SNAT), so its packets leave with their own source addresses"
            hint = "set 'snat: true' on the route to translate it, or 'snat: false' if that is intended"
            if obstacle := next(self._overlaps(route), None):
                hint = f"set 'snat: false' on the route if that is intended; it cannot be translated: {obstacle[0]}"
            yield Concern(rule="route.untranslated", message=message, places=(place,), hint=hint)
        elif route.snat is False and (wider := self._translated_network_around(route)):
            message = f"'snat: false' has no effect: {route.to} is part of {wider.key}, which is translated"
            hint = "remove 'snat' from the route"
            yield Concern(rule="field.ignored", message=message, places=(place, wider), hint=hint)

    def _within(self, prefix: Prefix) -> list[Route]:
        """Return the routes to a prefix and to its parts."""
        first = bisect_left(self.ordered, (int(prefix.version), int(prefix.network_address)), key=_start)
        end = bisect_right(self.ordered, (int(prefix.version), int(prefix.broadcast_address)), key=_start)
        return [route for route in self.ordered[first:end] if _contains(prefix, self.destinations[route])]

    def _shadowed(self, route: Route, place: FieldRef, network: FieldRef) -> Concern:
        # An edge router reaches the internal networks by static routes, with which this one would form an ECMP group.
        is_harmful = has_edge_routers(self.spec) and network.key.kind == "Network"
        effect = "conflicts with the edge routers' route to" if is_harmful else "has no effect: it is the prefix of"
        return Concern(
            rule="route.shadowed",
            message=f"the route to {route.to} {effect} {network.key}, which is connected to the router",
            places=(place, network),
            hint="remove the route",
            is_refused=is_harmful,
        )

    def _is_left_out(self, route: Route) -> bool:
        """Whether a prefix behind a workload is untranslated, although that workload's network is translated."""
        prefix = self.destinations[route]
        return (
            prefix.prefixlen > 0
            and self._external_hop(route) is None
            and bool(source_translation(self.key.name, self.spec, route.via, self.view))
            and not any(_contains(each, prefix) for each in self.connected)
        )

    def _translated_network_around(self, route: Route) -> FieldRef | None:
        prefix = self.destinations[route]
        around = (at for each, at in self.connected.items() if at.key.kind == "Network" and _contains(each, prefix))
        return next(around, None) if self._translation_of(prefix) else None

    def _translation_of(self, prefix: Prefix) -> dict[str, str]:
        return source_translation(self.key.name, self.spec, str(prefix.network_address), self.view)

    def _external_hop(self, route: Route) -> FieldRef | None:
        via = ip_address(route.via)
        return next((at for each, at in self.connected.items() if at.key.kind != "Network" and via in each), None)

    def _translation(self, route: Route) -> dict[str, str]:
        return route_translation(self.key.name, self.spec, route, self.view)

    def _obstacles(self, route: Route) -> Iterator[tuple[str, str, *tuple[FieldRef, ...]]]:
        """Yield the reasons why a route cannot have `snat: true`, each with a hint and the fields that contribute."""
        remove = "remove 'snat' from the route"
        if not self.spec.externals:
            yield "the router has no external network", f"add 'external', or {remove}"
        if not self._translation(route):
            externals = (FieldRef(Key("ExternalNetwork", each.network), ("cidr6",)) for each in self.spec.externals)
            yield "no external network of the router has IPv6", f"set 'cidr6' on one, or {remove}", *externals
        if external := self._external_hop(route):
            yield f"its next hop {route.via} is in {external.key}, not behind the router", remove, external
        yield from self._overlaps(route)
        for other in self._within(self.destinations[route]):
            if not other.snat:
                why = f"the route to {other.to} via {other.via} would be translated too"
                yield why, f"set 'snat: true' on that route too, or {remove}"

    def _overlaps(self, route: Route) -> Iterator[tuple[str, str, *tuple[FieldRef, ...]]]:
        """Yield the obstacles that no `snat` setting of other routes removes."""
        prefix, translation = self.destinations[route], self._translation(route)
        narrow = "add routes with 'snat: true' for only the prefixes that are behind the next hop"
        for each, at in self.connected.items():
            if _contains(each, prefix):
                yield f"it is part of {at.key}", "remove 'snat' from the route", at
            elif _contains(prefix, each) and at.key.kind != "Network":
                yield f"it contains {at.key} ({each})", narrow, at
            elif _contains(prefix, each) and translation.keys() - self._translation_of(each).keys():
                yield f"it contains {at.key} ({each}), which would be translated too", narrow, at
        for other in self._within(prefix):
            if external := self._external_hop(other):
                yield f"it contains {other.to}, which is routed to {external.key}", narrow, external
            elif other.to == route.to and self._translation(other) != translation:
                why = "its next hops are in networks with different outgoing addresses"
                yield why, "give these networks the same outgoing address"
