"""Admission checks for floating IPs and load balancers, which forward inbound traffic to ports.

Each check records its problems in `Findings` and changes nothing.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from difflib import get_close_matches

from ovenbird.model.addresses import is_outside_ranges, parse_address, parse_subnet
from ovenbird.model.objects.kinds import Declared, ExternalNetwork, FloatingIP, Key, LoadBalancer, Network, Port, Router
from ovenbird.plan.admission.addresses import AddressChecks
from ovenbird.plan.admission.allocation import pool_of
from ovenbird.plan.admission.findings import FieldRef, Findings
from ovenbird.plan.objects.index_terms import probe_sources, target_ports
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.load_balancers import (
    address_space,
    balancers_at,
    external_balancers_of,
    is_internal,
    router_of_balancer,
)

Path = tuple[str | int, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class InboundChecks:
    """Checks floating IPs and load balancers."""

    view: InventoryView
    found: Findings
    addresses: AddressChecks

    def check_floating_ip(self, declared: Declared, spec: FloatingIP) -> None:
        """Record all problems of a floating IP."""
        key = declared.key
        self._own_address(declared, spec)
        port = self.view.spec(Port, spec.port)
        if not port:
            self.found.missing(Key("Port", spec.port), FieldRef(key, ("port",)))
            return
        users = self.view.users(Key("Port", spec.port))
        first = self.found.earliest(user for user in users if user.kind == "FloatingIP")
        if first != key:
            message = f"Port/{spec.port} already has {first}{self.found.line_note(first)}"
            self.found.problem(message, FieldRef(key, ("port",)), hint="a port can have only one floating IP")
        self._check_reachable(key, ("port",), spec.network, spec.port, port)
        for balancer in external_balancers_of(spec.port, self.view):
            self._check_gateway_bypass(balancer, (), spec.port)

    def check_load_balancer(self, declared: Declared, spec: LoadBalancer) -> None:
        """Record all problems of a load balancer."""
        key = declared.key
        if network := self.view.spec(Network, spec.network):
            self._internal_address(declared, spec, network)
        else:
            self._own_address(declared, spec)
        listening: dict[int, int] = {}
        for at, listener in enumerate(spec.ports):
            if listening.setdefault(listener.port, at) != at:
                message = f"{spec.protocol} port {listener.port} is given twice"
                hint = "list all targets of the port in one entry"
                self.found.problem(message, FieldRef(key, ("ports", at, "port")), hint=hint)
        self._targets(key, spec)
        self._sharing(declared, spec)
        if network is None:
            self._check_single_gateway_port(key, spec)

    def _own_address(self, declared: Declared, spec: FloatingIP | LoadBalancer) -> None:
        key, space = declared.key, Key("ExternalNetwork", spec.network)
        external = self.view.spec(ExternalNetwork, spec.network)
        if not external:
            self._missing_network(key, spec)
            return
        # `_sharing` checks whether the address may be shared with these particular objects.
        shared_with = frozenset(("LoadBalancer", "Router") if isinstance(spec, LoadBalancer) else ())
        self.addresses.check(declared, space, parse_subnet(external.cidr), ("address",), shared_with=shared_with)
        if (
            spec.address
            and not self._is_router_address(declared, spec)
            and is_outside_ranges(pool_of(external), parse_address(spec.address))
        ):
            message = f"{spec.address} is outside the pool of {space}"
            hint = f"choose an address in {', '.join(map(str, pool_of(external)))}, or extend the pool"
            self.found.problem(message, FieldRef(key, ("address",)), hint=hint)

    def _missing_network(self, key: Key, spec: FloatingIP | LoadBalancer) -> None:
        """Record a missing network. A load balancer may have meant a Network with a similar name."""
        internal = self.view.of_kind("Network") if isinstance(spec, LoadBalancer) else ()
        kind = "Network" if get_close_matches(spec.network, internal) else "ExternalNetwork"
        self.found.missing(Key(kind, spec.network), FieldRef(key, ("network",)))

    def _is_router_address(self, declared: Declared, spec: FloatingIP | LoadBalancer) -> bool:
        """Whether a load balancer uses a router's address, which may be outside the pool."""
        if not isinstance(spec, LoadBalancer) or not declared.assigned.address:
            return False
        owners = self.view.address_owners(
            Key("ExternalNetwork", spec.network), parse_address(declared.assigned.address)
        )
        return any(owner.kind == "Router" for owner in owners)

    # Load balancers.

    def _internal_address(self, declared: Declared, spec: LoadBalancer, network: Network) -> None:
        key, space, address = declared.key, Key("Network", spec.network), declared.assigned.address
        if network.router is None:
            message = f"{space} is not attached to a router, which has to answer ARP and forward to the targets"
            hint = f"set 'router' of {space}; the router needs no external network"
            self.found.problem(message, FieldRef(key, ("network",)), FieldRef(space, ("router",)), hint=hint)
        shared_with = frozenset(("LoadBalancer",))
        self.addresses.check(declared, space, parse_subnet(network.cidr), ("address",), shared_with=shared_with)
        owners = map(self.view.get, self.view.address_owners(space, parse_address(address))) if address else ()
        if any(owner and probe_sources(owner).get(spec.network) == address for owner in owners):
            message = f"{address} is the source address of the health checks in {space}"
            hint = "choose another address, or omit it to have a free one allocated"
            self.found.problem(message, FieldRef(key, ("address",)), hint=hint)

    def _check_behind_same_router(self, key: Key, path: Path, spec: LoadBalancer, name: str, port: Port) -> None:
        """Check that an internal load balancer's router is also that of a target."""
        own, theirs = self.view.spec(Network, spec.network), self.view.spec(Network, port.network)
        if own and own.router and theirs and theirs.router != own.router:
            message = f"Port/{name} is in {_network_of(port)}, which is not attached to Router/{own.router}"
            self.found.problem(
                message,
                FieldRef(key, path),
                FieldRef(Key("Port", name), ("network",)),
                FieldRef(_network_of(port), ("router",)),
                FieldRef(Key("Network", spec.network), ("router",)),
                hint=f"all targets must be behind the router of Network/{spec.network}",
            )

    def _targets(self, key: Key, spec: LoadBalancer) -> None:
        """Check that the targets are unique, are behind the same router, and reply through its gateway."""
        first: tuple[str, str] | None = None
        for path, name, is_repeated in _targets_of(spec):
            port = self.view.spec(Port, name)
            if not port:
                self.found.missing(Key("Port", name), FieldRef(key, path))
                continue
            if is_repeated:
                self.found.problem(
                    f"Port/{name} is given twice as a target", FieldRef(key, path), hint="remove the duplicate"
                )
            if is_internal(spec, self.view):
                self._check_behind_same_router(key, path, spec, name, port)
                continue
            router = self._check_reachable(key, path, spec.network, name, port)
            first = first or ((router, name) if router else None)
            if router and first and first[0] != router:
                message = f"Port/{name} is behind Router/{router}, but Port/{first[1]} is behind Router/{first[0]}"
                hint = "all targets must be behind the same router; create one load balancer per router"
                moved = FieldRef(Key("Port", name), ("network",))
                self.found.problem(
                    message, FieldRef(key, path), moved, FieldRef(_network_of(port), ("router",)), hint=hint
                )
            self._check_gateway_bypass(key, path, name)

    def _check_single_gateway_port(self, key: Key, spec: LoadBalancer) -> None:
        """Reject a router with several distributed gateway ports, where OVN 23.03 cannot load balance (ovn-nb(5))."""
        name = router_of_balancer(spec, self.view)
        router = self.view.spec(Router, name)
        if name and router and router.further:
            message = (
                f"Router/{name} has {len(router.externals)} external networks, and OVN does not support load "
                "balancers on such a router"
            )
            hint = f"remove 'further' from Router/{name}, or move the targets behind a router with one external network"
            self.found.problem(
                message,
                FieldRef(key),
                FieldRef(Key("Router", name), ("further",)),
                *self._placement_fields(spec),
                hint=hint,
            )

    def _check_gateway_bypass(self, balancer: Key, path: Path, port: str) -> None:
        """Reject a target with a distributed floating IP. Its replies would bypass the gateway that translates them."""
        for user in sorted(self.view.users(Key("Port", port))):
            floating = self.view.spec(FloatingIP, user.name) if user.kind == "FloatingIP" else None
            if floating and floating.distributed and self.found.once("gateway bypass", balancer, user):
                message = (
                    f"Port/{port} has the distributed {user}{self.found.line_note(user)}, so its replies to "
                    f"clients of {balancer} would leave from its own host and bypass the gateway that must "
                    "translate them"
                )
                hint = f"set 'distributed: false' in {user}, or choose another target"
                at_floating = FieldRef(user, ("distributed",))
                places = (FieldRef(balancer, path), at_floating) if path else (at_floating, FieldRef(balancer))
                self.found.problem(message, *places, FieldRef(user, ("port",)), hint=hint)

    def _sharing(self, declared: Declared, spec: LoadBalancer) -> None:
        """Check that load balancers that share an address are on one router and differ in protocol or port."""
        key, space, address = declared.key, address_space(spec, self.view), declared.assigned.address
        if address:
            owners = self.view.address_owners(space, parse_address(address))
            for router in sorted(owner for owner in owners if owner.kind == "Router"):
                self._sharing_with_router(key, spec, router, address)
            self._sharing_with_others(key, spec, address, ("address",))
        if spec.address6:
            self._sharing_with_others(key, spec, spec.address6, ("address6",))

    def _sharing_with_others(self, key: Key, spec: LoadBalancer, address: str, path: Path) -> None:
        for other, theirs in balancers_at(address_space(spec, self.view), address, self.view).items():
            if self.found.earliest((key, other)) == key:
                continue
            note = self.found.line_note(other)
            mine, its = router_of_balancer(spec, self.view), router_of_balancer(theirs, self.view)
            if mine and its and mine != its:
                message = f"{address} is already used by {other}{note} on Router/{its}, not on Router/{mine}"
                hint = "only load balancers on the same router can share an address"
                self.found.problem(message, FieldRef(key, path), *self._placement_fields(spec), hint=hint)
            elif spec.protocol == theirs.protocol:
                taken = {listener.port for listener in theirs.ports}
                for at, listener in enumerate(spec.ports):
                    if listener.port in taken:
                        message = f"{address} {spec.protocol} port {listener.port} is already used by {other}{note}"
                        self.found.problem(message, FieldRef(key, ("ports", at, "port")), hint="choose another port")

    def check_router_address(self, router: Key, external: str, address: str) -> None:
        """Record load balancers that use a router's address but are not on that router."""
        for owner in sorted(self.view.address_owners(Key("ExternalNetwork", external), parse_address(address))):
            if owner.kind == "LoadBalancer" and (spec := self.view.spec(LoadBalancer, owner.name)):
                self._sharing_with_router(owner, spec, router, address)

    def _sharing_with_router(self, key: Key, spec: LoadBalancer, router: Key, address: str) -> None:
        mine = router_of_balancer(spec, self.view)
        if mine in (None, router.name) or not self.found.once("router's address", key, router):
            return
        hint = f"use the address of Router/{mine}, or an unused address"
        at_balancer, at_router = FieldRef(key, ("address",)), FieldRef(router, ("external", "address"))
        if self.found.earliest((key, router)) == key:
            message = f"{address} is already used by {key}{self.found.line_note(key)}, which is on Router/{mine}"
            self.found.problem(message, at_router, at_balancer, hint="choose another address")
        else:
            message = f"{address} is the address of {router}, but the targets are behind Router/{mine}"
            self.found.problem(message, at_balancer, *self._placement_fields(spec), at_router, hint=hint)

    def _placement_fields(self, spec: LoadBalancer) -> Iterator[FieldRef]:
        """Yield the fields of other objects that determine which router a load balancer is on."""
        for name in target_ports(spec):
            if port := self.view.spec(Port, name):
                yield FieldRef(Key("Port", name), ("network",))
                yield FieldRef(_network_of(port), ("router",))

    # Floating IPs and load balancers.

    def _check_reachable(self, key: Key, path: Path, external: str, name: str, port: Port) -> str | None:
        """Check that the port's router is connected to the external network, and return the router's name."""
        network = self.view.spec(Network, port.network)
        router = self.view.spec(Router, network.router) if network else None
        if not self.view.spec(ExternalNetwork, external) or not network or (network.router and not router):
            return None  # already reported at the broken reference
        at_port, at_network = FieldRef(key, path), FieldRef(_network_of(port), ("router",))
        moved = FieldRef(Key("Port", name), ("network",))
        if not router:
            message = f"Port/{name} is in {_network_of(port)}, which is not attached to a router"
            hint = f"set 'router' of {_network_of(port)} to a router that is connected to ExternalNetwork/{external}"
            self.found.problem(message, at_port, moved, at_network, hint=hint)
            return None
        connected = [each.network for each in router.externals]
        if external not in connected:
            listed = " and ".join(map(repr, connected))
            where = f"is connected to {listed}, not to {external!r}" if connected else "has no external network"
            message = f"Port/{name} is behind Router/{network.router}, which {where}"
            hint = f"use an address from {listed}" if connected else f"add 'external' to Router/{network.router}"
            at_router = FieldRef(Key("Router", network.router or ""), ("external", "network"))
            self.found.problem(message, at_port, moved, at_network, at_router, hint=hint)
            return None
        return network.router


def _targets_of(spec: LoadBalancer) -> Iterator[tuple[Path, str, bool]]:
    """Yield every target's path and port, and whether its listener has it already."""
    for at, listener in enumerate(spec.ports):
        seen: set[tuple[str, int]] = set()
        for position, target in enumerate(listener.targets):
            identity = (target.port, target.target_port or listener.port)
            yield ("ports", at, "targets", position, "port"), target.port, identity in seen
            seen.add(identity)


def _network_of(port: Port) -> Key:
    return Key("Network", port.network)
