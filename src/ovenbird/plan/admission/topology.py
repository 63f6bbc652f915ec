"""Admission checks among the networks that share a router or a physical network.

Each check records its problems in `Findings` and changes nothing.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from ovenbird.model.addresses import Subnet, parse_address, parse_subnet
from ovenbird.model.objects.kinds import ExternalNetwork, Key, Network, Router
from ovenbird.plan.admission.findings import FieldRef, Findings
from ovenbird.plan.admission.ipv6 import Ipv6Checks
from ovenbird.plan.northbound.reply_routes import default_network
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.mtu import CompileContext, network_mtu

_DEFAULT_ROUTE = "0.0.0.0/0"
AttachedSubnet = tuple[Subnet, Key]


@dataclass(frozen=True, slots=True, kw_only=True)
class TopologyChecks:
    """Checks networks that share a router or a physical network."""

    view: InventoryView
    found: Findings
    underlay_mtu: int

    def check_router(self, name: str) -> None:
        """Record the conflicts among a router's networks, external networks and routes."""
        router = self.view.spec(Router, name)
        if not router:
            return
        key = Key("Router", name)
        subnets: list[AttachedSubnet] = [
            (parse_subnet(each.spec.cidr), each.key)
            for each in self.view.networks_of(name)
            if isinstance(each.spec, Network)
        ]
        for gateway_port in router.externals:
            if external := self.view.spec(ExternalNetwork, gateway_port.network):
                subnets.append((parse_subnet(external.cidr), Key("ExternalNetwork", gateway_port.network)))
                self._mtu(key, router, external)
        Ipv6Checks(view=self.view, found=self.found).check_router(name)
        default = default_network(router, self.view)
        external = self.view.spec(ExternalNetwork, default)
        for one, other in _overlapping(subnets):
            attached = (FieldRef(key, ("external", "network")), FieldRef(key, ("further",)))
            self._overlap(one, other, f"both are on {key}", *attached)
        self._routes(key, router, subnets, external)

    def check_segment(self, physnet: str, vlan: int | None) -> None:
        """Record the conflicts among the networks on one VLAN of a physical network."""
        there = self.view.networks_on(physnet, vlan)
        where = f"physnet {physnet!r}" + (f" VLAN {vlan}" if vlan else " untagged")
        networks = [key for key in there if key.kind == "Network"]
        rivals = there if vlan and networks else networks  # routers may share the untagged part with workloads
        if len(rivals) > 1:
            field = "vlan" if vlan else "untagged"
            places = self.found.latest_first(*(FieldRef(key, (field,)) for key in sorted(rivals)))
            first = places[1].key
            message = f"{where} is already used by {first}{self.found.line_note(first)} and cannot be shared"
            self.found.problem(message, *places, hint="a Network needs its own VLAN")
            return
        found = ((key, self.view.spec(ExternalNetwork, key.name)) for key in there)
        subnets: list[AttachedSubnet] = [(parse_subnet(spec.cidr), key) for key, spec in found if spec]
        for one, other in _overlapping(subnets):
            self._overlap(one, other, f"both are on {where}")
        Ipv6Checks(view=self.view, found=self.found).check_segment(frozenset(there).difference(networks), where)

    def _overlap(self, one: AttachedSubnet, other: AttachedSubnet, why: str, *more: FieldRef) -> None:
        subnet_of = {one[1]: one[0], other[1]: other[0]}
        places = self.found.latest_first(*(FieldRef(key, ("cidr",)) for key in subnet_of))
        blamed, first = places[0].key, places[1].key
        note = self.found.line_note(first)
        message = f"{subnet_of[blamed]} overlaps {first}{note}, {subnet_of[first]}; {why}"
        self.found.problem(message, *places, *more)

    def _mtu(self, key: Key, router: Router, external: ExternalNetwork) -> None:
        context = CompileContext(underlay_mtu=self.underlay_mtu)
        for each in self.view.networks_of(key.name):
            mtu = network_mtu(each.spec, router, context) if isinstance(each.spec, Network) else 0
            if mtu > external.mtu:
                message = f"mtu {mtu} exceeds the MTU {external.mtu} of {key}'s external network"
                hint = "large packets to the external network will not get through; set a smaller 'mtu'"
                self.found.warn(message, FieldRef(each.key, ("mtu",)), FieldRef(key), hint=hint)

    def _routes(
        self, key: Key, router: Router, subnets: list[AttachedSubnet], external: ExternalNetwork | None
    ) -> None:
        seen: dict[tuple[str, str], int] = {}
        for at, route in enumerate(router.routes):
            if route.is_ipv6:
                continue  # checked by `Ipv6Checks`
            place = FieldRef(key, ("routes", at, "via"))
            number = parse_address(route.via)
            hop_network = next((network for subnet, network in subnets if number in subnet), None)
            if hop_network is None:
                self._unreachable(route.via, place, key, subnets)
            elif key in self.view.address_owners(hop_network, number) or self._is_router_address(hop_network, number):
                self.found.problem(
                    f"next hop {route.via} is {key}'s own address", place, FieldRef(hop_network, ("gateway",))
                )
            if route.to == _DEFAULT_ROUTE and external and external.gateway:
                message = (
                    f"the router already has a default route via the external network's gateway {external.gateway}"
                )
                hint = "remove this route, or remove gateway from the ExternalNetwork"
                self.found.problem(message, FieldRef(key, ("routes", at, "to")), hint=hint)
            if seen.setdefault((route.to, route.via), at) != at:
                message = f"the route to {route.to} via {route.via} is given twice"
                self.found.problem(message, FieldRef(key, ("routes", at, "to")), hint="remove the duplicate")

    def _is_router_address(self, network: Key, number: int) -> bool:
        return network.kind == "Network" and network in self.view.address_owners(network, number)

    def _unreachable(self, via: str, place: FieldRef, key: Key, subnets: list[AttachedSubnet]) -> None:
        shown = ", ".join(f"{network} {subnet}" for subnet, network in subnets[:5])
        more = f" and {len(subnets) - 5} more" if len(subnets) > 5 else ""
        hint = f"the router is attached to {shown}{more}" if subnets else "the router is not attached to any network"
        message = f"next hop {via} is unreachable: it is not in any of the router's networks"
        self.found.lacks_object(message, place, *(FieldRef(owner, ("cidr",)) for _, owner in subnets), hint=hint)


def _overlapping(subnets: Iterable[AttachedSubnet]) -> Iterable[tuple[AttachedSubnet, AttachedSubnet]]:
    """Yield overlapping pairs.

    Each subnet is paired with the widest earlier one, so n subnets give at most n-1 pairs.
    """
    widest: AttachedSubnet | None = None
    for current in sorted(subnets):
        if widest and current[0].base <= widest[0].broadcast:
            yield widest, current
        if widest is None or current[0].broadcast > widest[0].broadcast:
            widest = current
