"""Admission checks for IPv6: addresses are unique and inside their prefixes, and next hops are reachable.

Each check records its problems in `Findings` and changes nothing.
"""

from dataclasses import dataclass

from ovenbird.model.ipv6 import address6_to_int, derived_address6, is_assignable6, is_within, router_address6
from ovenbird.model.objects.kinds import (
    ExternalNetwork,
    FloatingIP,
    Key,
    LoadBalancer,
    Network,
    Port,
    Router,
    RouterExternal,
)
from ovenbird.plan.admission.findings import FieldRef, Findings
from ovenbird.plan.capabilities import BASELINE, Capabilities
from ovenbird.plan.northbound.edge_routers import ANYWHERE6
from ovenbird.plan.northbound.reply_routes import default_network
from ovenbird.plan.objects.gateway_ports import TRANSIT6, gateway_ports_of, has_edge_routers
from ovenbird.plan.objects.index_terms import target_ports
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.ipv6 import gateway_port_address6
from ovenbird.plan.objects.load_balancers import address_space
from ovenbird.plan.objects.reachability import router_between

_EXAMPLE_MAC = "0a:12:34:56:78:9a"
_SHOWN = 5
Path = tuple[str | int, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Ipv6Checks:
    """Checks IPv6 settings."""

    view: InventoryView
    found: Findings
    capabilities: Capabilities = BASELINE

    def check_gateway_port(self, key: Key, spec: Router, gateway_port: RouterExternal, path: Path) -> None:
        """Record the problems in the IPv6 settings of a router's gateway port."""
        requested = [(*path, name) for name in ("address6", "snat6") if getattr(gateway_port, name)]
        external = self.view.spec(ExternalNetwork, gateway_port.network)
        if not requested or external is None:
            return
        if external.cidr6 is None:
            self._lacks_prefix(key, requested[0], Key("ExternalNetwork", gateway_port.network))
        elif gateway_port.address6:
            self._address(
                key,
                gateway_port.address6,
                external.cidr6,
                Key("ExternalNetwork", gateway_port.network),
                (*path, "address6"),
            )

    def check_floating_ip(self, key: Key, spec: FloatingIP) -> None:
        """Record the problems of a floating IP's IPv6 address."""
        external, port = self.view.spec(ExternalNetwork, spec.network), self.view.spec(Port, spec.port)
        if spec.address6 is None or external is None or port is None:
            return
        path: Path = ("address6",)
        if external.cidr6 is None:
            self._lacks_prefix(key, path, Key("ExternalNetwork", spec.network))
            return
        self._address(key, spec.address6, external.cidr6, Key("ExternalNetwork", spec.network), path)
        network = self.view.spec(Network, port.network)
        if network is not None and network.cidr6 is None:
            self._target_lacks_ipv6(key, spec.port, port)
        name = router_between(spec.network, spec.port, self.view)
        router = self.view.spec(Router, name) if name else None
        if router is None:
            return  # reported by `InboundChecks`
        there = FieldRef(Key("Router", str(name)), ("gateways", "mode"))
        if router.further and default_network(router, self.view, ipv6=True) != spec.network:
            message = (
                f"replies would take another path: the IPv6 default route of Router/{name} is on another external "
                "network"
            )
            hint = "use an address6 from the router's first external network that has a gateway6"
            self.found.problem(message, FieldRef(key, path), there, hint=hint)

    def check_load_balancer(self, key: Key, spec: LoadBalancer) -> None:
        """Record the problems of a load balancer's IPv6 address. `InboundChecks` checks address sharing."""
        own = self.view.spec(ExternalNetwork, spec.network) or self.view.spec(Network, spec.network)
        if spec.address6 is None or own is None:
            return
        path: Path = ("address6",)
        space = address_space(spec, self.view)
        if own.cidr6 is None:
            self._lacks_prefix(key, path, space)
            return
        self._address(key, spec.address6, own.cidr6, space, path, shared_with=frozenset(("LoadBalancer",)))
        if isinstance(own, Network):
            self._internal_address(key, spec.address6, own.cidr6, space)
        if spec.affinity == "client" and not self.capabilities.supports_ipv6_affinity:
            # The OpenFlow groups of older OVN hash the IPv4 fields, which IPv6 packets lack (ovs-ofctl dump-groups).
            message = 'affinity "client" does not work with IPv6: OVN before 25.03 sends all clients to one target'
            hint = "remove affinity, or use a separate load balancer without affinity for address6"
            self.found.unmet(message, FieldRef(key, ("affinity",)), FieldRef(key, path), hint=hint)
        for name in target_ports(spec):
            port = self.view.spec(Port, name)
            network = self.view.spec(Network, port.network) if port else None
            if port and network and network.cidr6 is None:
                self._target_lacks_ipv6(key, name, port)

    def _internal_address(self, key: Key, address: str, prefix: str, network: Key) -> None:
        place = FieldRef(key, ("address6",))
        if not self.capabilities.proxies_neighbor_discovery:
            message = (
                "an internal load balancer cannot have address6: OVN before 23.09 does not answer neighbor "
                "solicitations for it"
            )
            self.found.unmet(message, place, hint="remove address6, or upgrade OVN")
        if address == router_address6(prefix):
            message = f"{address} is the gateway address of {network}"
            self.found.problem(message, place, FieldRef(network, ("cidr6",)), hint="choose another address")

    def _target_lacks_ipv6(self, key: Key, name: str, port: Port) -> None:
        message = f"address6 cannot be forwarded: Port/{name} has no IPv6 address"
        places = FieldRef(key, ("address6",)), FieldRef(Key("Network", port.network), ("cidr6",))
        self.found.problem(message, *places, hint=f"set cidr6 on Network/{port.network}")

    def check_router(self, name: str) -> None:
        """Record the conflicts among the prefixes of a router's networks, and the problems of its IPv6 routes."""
        router, key = self.view.spec(Router, name), Key("Router", name)
        if router is None:
            return
        networks = [(each.key, each.spec) for each in self.view.networks_of(name) if isinstance(each.spec, Network)]
        connected = [
            (Key("ExternalNetwork", gateway_port.network), gateway_port.network) for gateway_port in router.externals
        ]
        external = [(there, spec) for there, of in connected if (spec := self.view.spec(ExternalNetwork, of))]
        prefixes = [(there, spec.cidr6) for there, spec in networks] + [(there, spec.cidr6) for there, spec in external]
        self._same_prefix(prefixes, f"both are on {key}", key)
        for there, prefix in prefixes if has_edge_routers(router) else ():
            if prefix == TRANSIT6:
                message = f"{prefix} is the transit prefix between {key} and its edge routers"
                places = FieldRef(there, ("cidr6",)), FieldRef(key, ("gateways", "mode"))
                self.found.problem(message, *places, hint="choose another 'cidr6'")
        self._routes(key, router, [(there, prefix) for there, prefix in prefixes if prefix])

    def _routes(self, key: Key, router: Router, prefixes: list[tuple[Key, str]]) -> None:
        """Record the problems of a router's IPv6 static routes. `prefixes` are those of its connected networks."""
        seen: dict[tuple[str, str], int] = {}
        default = self.view.spec(ExternalNetwork, default_network(router, self.view, ipv6=True))
        for at, route in enumerate(router.routes):
            if not route.is_ipv6:
                continue
            to, via = FieldRef(key, ("routes", at, "to")), FieldRef(key, ("routes", at, "via"))
            there, prefix = next(((each, of) for each, of in prefixes if is_within(route.via, of)), (key, ""))
            if not prefix:
                shown = ", ".join(f"{each} {of}" for each, of in prefixes[:_SHOWN])
                more = f" and {len(prefixes) - _SHOWN} more" if len(prefixes) > _SHOWN else ""
                hint = (
                    f"the router is attached to {shown}{more}" if shown else "set cidr6 on one of the router's networks"
                )
                message = f"next hop {route.via} is unreachable: it is not in any of the router's networks"
                self.found.lacks_object(message, via, *(FieldRef(each, ("cidr6",)) for each, _ in prefixes), hint=hint)
            elif self._is_own(key, router, there, prefix, route.via):
                self.found.problem(f"next hop {route.via} is {key}'s own address", via, FieldRef(there, ("cidr6",)))
            if route.to == ANYWHERE6 and default is not None:
                message = (
                    f"the router already has a default route via the external network's gateway6 {default.gateway6}"
                )
                self.found.problem(message, to, hint="remove this route, or remove gateway6 from the ExternalNetwork")
            if seen.setdefault((route.to, route.via), at) != at:
                message = f"the route to {route.to} via {route.via} is given twice"
                self.found.problem(message, to, hint="remove the duplicate")

    def _is_own(self, key: Key, router: Router, there: Key, prefix: str, address: str) -> bool:
        """Whether an address is the router's own address in one of its networks."""
        if there.kind == "Network":
            return address == router_address6(prefix)
        external, declared = self.view.spec(ExternalNetwork, there.name), self.view.get(key)
        ports = gateway_ports_of(declared) if declared and external else ()
        return any(
            external and port.network == there.name and gateway_port_address6(port, router, external) == address
            for port in ports
        )

    def check_segment(self, there: frozenset[Key], where: str) -> None:
        """Record external networks on one VLAN that have the same prefix."""
        found = [(key, self.view.spec(ExternalNetwork, key.name)) for key in sorted(there)]
        self._same_prefix([(key, spec.cidr6) for key, spec in found if spec], f"both are on {where}")

    def _same_prefix(self, prefixes: list[tuple[Key, str | None]], why: str, *more: Key) -> None:
        first: dict[str, Key] = {}
        for key, prefix in prefixes:
            other = first.setdefault(prefix, key) if prefix else key
            if other != key:
                places = self.found.latest_first(FieldRef(key, ("cidr6",)), FieldRef(other, ("cidr6",)))
                known = places[1].key
                message = f"{prefix} is already the prefix of {known}{self.found.line_note(known)}; {why}"
                self.found.problem(message, *places, *map(FieldRef, more))

    def _lacks_prefix(self, key: Key, path: Path, space: Key) -> None:
        hint = f"set cidr6 on {space}, or remove {path[-1]}"
        self.found.problem(f"{space} has no IPv6 prefix", FieldRef(key, path), FieldRef(space, ("cidr6",)), hint=hint)

    def _address(
        self, key: Key, address: str, prefix: str, space: Key, path: Path, *, shared_with: frozenset[str] = frozenset()
    ) -> None:
        place = FieldRef(key, path)
        if not is_within(address, prefix):
            self.found.problem(f"{address} is outside {space} ({prefix})", place, FieldRef(space, ("cidr6",)))
            return
        if not is_assignable6(address):
            derived = derived_address6(prefix, _EXAMPLE_MAC)
            hint = (
                "the lowest address of the prefix is reserved, and so are EUI-64 addresses with ff:fe in the "
                f"middle, such as {derived}"
            )
            self.found.problem(f"{address} is reserved", place, hint=hint)
            return
        claimants = self.view.address_owners(space, address6_to_int(address))
        owners = {owner for owner in claimants if owner == key or owner.kind not in shared_with}
        if len(owners) > 1 and (first := self.found.earliest(owners)) != key:
            message = f"{address} is already used by {first}{self.found.line_note(first)}"
            self.found.problem(message, place, FieldRef(space), hint="choose another address")
