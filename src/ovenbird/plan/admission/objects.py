"""Admission checks for single objects, against the state that would result from the request.

Floating IPs and load balancers are checked in `load_balancers_and_floating_ips.py`. Rules among the networks of one
router or one physical network are in `topology.py`. Each check records its problems in `Findings` and changes nothing.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from ovenbird.model.addresses import (
    GENEVE_OVERHEAD_BYTES,
    Subnet,
    format_address,
    geneve_mtu,
    parse_address,
    parse_range,
    parse_subnet,
)
from ovenbird.model.input.explain import did_you_mean
from ovenbird.model.objects.kinds import (
    Declared,
    ExternalNetwork,
    FloatingIP,
    Key,
    LoadBalancer,
    Network,
    Port,
    Router,
    RouterExternal,
    SecurityGroup,
)
from ovenbird.model.objects.router_external import Outgoing
from ovenbird.plan.admission.addresses import AddressChecks
from ovenbird.plan.admission.findings import FieldRef, Findings
from ovenbird.plan.admission.ipv6 import Ipv6Checks
from ovenbird.plan.admission.layouts.trunks import check_trunk
from ovenbird.plan.admission.load_balancers_and_floating_ips import InboundChecks
from ovenbird.plan.capabilities import Capabilities
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.mtu import is_tunnelled


@dataclass(frozen=True, slots=True, kw_only=True)
class ObjectChecks:
    """Checks single objects."""

    view: InventoryView
    found: Findings
    physnets: frozenset[str]
    underlay_mtu: int
    capabilities: Capabilities

    def check(self, declared: Declared) -> None:
        """Record all problems of one object."""
        match declared.spec:
            case ExternalNetwork() as external:
                self._external(declared.key, external)
            case Network() as network:
                self._network(declared.key, network)
            case SecurityGroup() as group:
                for name in group.referenced_groups:
                    self._group(declared.key, name, _reference_path(group, name))
            case Router() as router:
                self._router(declared, router)
            case Port() as port:
                self._port(declared, port)
                check_trunk(declared.key, port, self.view, self.found)
            case FloatingIP() as floating:
                self.inbound.check_floating_ip(declared, floating)
                self.ipv6.check_floating_ip(declared.key, floating)
            case LoadBalancer() as balancer:
                self.inbound.check_load_balancer(declared, balancer)
                self.ipv6.check_load_balancer(declared.key, balancer)

    @property
    def addresses(self) -> AddressChecks:
        """The checks for addresses."""
        return AddressChecks(view=self.view, found=self.found)

    @property
    def ipv6(self) -> Ipv6Checks:
        """The checks for IPv6."""
        return Ipv6Checks(view=self.view, found=self.found, capabilities=self.capabilities)

    @property
    def inbound(self) -> InboundChecks:
        """The checks for floating IPs and load balancers."""
        return InboundChecks(view=self.view, found=self.found, addresses=self.addresses)

    def _check_name_clash(self, key: Key, other: str) -> None:
        """Reject a Network and an ExternalNetwork with the same name. Their router ports would collide in OVN."""
        if self.view.get(Key(other, key.name)):
            hint = "a Network and an ExternalNetwork cannot have the same name"
            self.found.problem(f"{Key(other, key.name)} already exists", FieldRef(key), hint=hint)

    def _external(self, key: Key, spec: ExternalNetwork) -> None:
        self._check_name_clash(key, "Network")
        self._physnet(key, spec.physnet)
        subnet = parse_subnet(spec.cidr)
        if spec.gateway:
            self._gateway(key, spec.gateway, subnet)
        for at, text in enumerate(spec.pool):
            first, last = parse_range(text)
            if first < subnet.first or last > subnet.last:
                usable = f"{format_address(subnet.first)}-{format_address(subnet.last)}"
                hint = f"the usable addresses of {subnet} are {usable}"
                self.found.problem(f"pool {text} extends outside {subnet}", FieldRef(key, ("pool", at)), hint=hint)

    def _network(self, key: Key, spec: Network) -> None:
        self._check_name_clash(key, "ExternalNetwork")
        subnet = parse_subnet(spec.cidr)
        if spec.gateway:
            self._gateway(key, spec.gateway, subnet)
        else:
            self.addresses.check_unused(key, subnet.first, FieldRef(key, ("cidr",)))
        if spec.router and not self.view.get(Key("Router", spec.router)):
            self.found.missing(Key("Router", spec.router), FieldRef(key, ("router",)))
        if spec.physnet is not None:
            self._physnet(key, spec.physnet)
        self._groups(key, spec.security_groups)
        max_mtu = geneve_mtu(self.underlay_mtu)
        router = self.view.spec(Router, spec.router) if spec.router else None
        if spec.mtu and spec.mtu > max_mtu and is_tunnelled(spec, router):
            message = (
                f"mtu {spec.mtu} plus {GENEVE_OVERHEAD_BYTES} bytes of Geneve overhead exceeds the underlay MTU "
                f"{self.underlay_mtu}"
            )
            self.found.unmet(message, FieldRef(key, ("mtu",)), hint=f"use at most {max_mtu}, which is the default")

    def _groups(self, key: Key, groups: Sequence[str]) -> None:
        for at, name in enumerate(groups):
            self._group(key, name, ("security_groups", at))

    def _group(self, key: Key, name: str, path: tuple[str | int, ...]) -> None:
        if not self.view.get(Key("SecurityGroup", name)):
            self.found.missing(Key("SecurityGroup", name), FieldRef(key, path))

    def _physnet(self, key: Key, physnet: str) -> None:
        if physnet not in self.physnets:
            hint = did_you_mean(physnet, self.physnets) or "no host has an uplink configured"
            known = f"; hosts have uplinks to: {', '.join(sorted(self.physnets))}" if self.physnets else ""
            self.found.unmet(f"unknown physnet {physnet!r}{known}", FieldRef(key, ("physnet",)), hint=hint)

    def _gateway(self, key: Key, gateway: str, subnet: Subnet) -> None:
        place = FieldRef(key, ("gateway",))
        if self.addresses.check_usable(gateway, subnet, "the network", place, FieldRef(key, ("cidr",))):
            self.addresses.check_unused(key, parse_address(gateway), place)

    def _router(self, declared: Declared, spec: Router) -> None:
        addresses = (declared.assigned.address, *declared.assigned.others)
        for at, gateway_port in enumerate(spec.externals):
            path = ("external",) if at == 0 else ("further", at - 1)
            self._gateway_port(declared, gateway_port, path, addresses[at] if at < len(addresses) else "")
            self.ipv6.check_gateway_port(declared.key, spec, gateway_port, path)
        if spec.externals:
            self.addresses.check_mac(declared)

    def _gateway_port(
        self, declared: Declared, gateway_port: RouterExternal, path: tuple[str | int, ...], address: str
    ) -> None:
        key, space = declared.key, Key("ExternalNetwork", gateway_port.network)
        external = self.view.spec(ExternalNetwork, gateway_port.network)
        if not external:
            self.found.missing(space, FieldRef(key, (*path, "network")))
            return
        subnet, shared_with = parse_subnet(external.cidr), frozenset(("LoadBalancer",))
        self.addresses.check(declared, space, subnet, (*path, "address"), shared_with=shared_with, address=address)
        if address:
            self.inbound.check_router_address(key, gateway_port.network, address)
        for at, chosen in enumerate(gateway_port.outgoing):
            place = (*path, "outgoing", at)
            self.addresses.check(declared, space, subnet, (*place, "address"), address=chosen.address)
            self._check_outgoing(key, chosen, place)

    def _check_outgoing(self, key: Key, chosen: Outgoing, path: tuple[str | int, ...]) -> None:
        """Check that the networks and ports of an outgoing address are behind the router."""
        for field, kind, names in (("networks", "Network", chosen.networks), ("ports", "Port", chosen.ports)):
            for at, name in enumerate(names):
                port = self.view.spec(Port, name) if kind == "Port" else None
                network = self.view.spec(Network, port.network if port else name)
                place = FieldRef(key, (*path, field, at))
                if not self.view.get(Key(kind, name)):
                    self.found.missing(Key(kind, name), place)
                elif network and network.router != key.name:
                    behind = f"behind Router/{network.router}" if network.router else "attached to no router"
                    self.found.problem(
                        f"{kind}/{name} is {behind}, not behind {key}",
                        place,
                        hint="list only networks and ports that are behind this router",
                    )

    def _port(self, declared: Declared, spec: Port) -> None:
        network = self.view.spec(Network, spec.network)
        if not network:
            self.found.missing(Key("Network", spec.network), FieldRef(declared.key, ("network",)))
        elif declared.assigned.address:
            space = Key("Network", spec.network)
            self.addresses.check(declared, space, parse_subnet(network.cidr), ("address",))
        if declared.assigned.mac or spec.mac:
            self.addresses.check_mac(declared)
        self._groups(declared.key, spec.security_groups or ())
        for at, name in enumerate(spec.holders):
            self._holder(declared.key, spec, name, FieldRef(declared.key, ("holders", at)))

    def _holder(self, key: Key, spec: Port, name: str, place: FieldRef) -> None:
        """Check that a port can hold a virtual IP."""
        holder, there = self.view.spec(Port, name), Key("Port", name)
        if holder is None:
            self.found.missing(there, place)
        elif holder.holders:
            message = f"{there} is itself a virtual IP, so it cannot hold the address of {key.name}"
            self.found.problem(
                message, place, FieldRef(there, ("holders",)), hint="list only ports that have a workload"
            )
        elif holder.network != spec.network:
            message = f"{there} is in Network/{holder.network}, not in Network/{spec.network}"
            hint = "the holders of a virtual IP must be in the same network as the virtual IP"
            self.found.problem(message, place, FieldRef(there, ("network",)), hint=hint)


def _reference_path(spec: SecurityGroup, group: str) -> tuple[str | int, ...]:
    """Return the path of the first rule of a security group that refers to another group."""
    sides = (("in", "from_groups", spec.inward), ("out", "to_groups", spec.outward))
    return next(
        (direction, at, field)
        for direction, field, rules in sides
        for at, rule in enumerate(rules)
        if group in rule.groups
    )
