"""Admission checks for routed physical networks, which gateways reach by BGP instead of over a shared layer 2.

Each check records its problems in `Findings` and changes nothing.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from ovenbird.model.addresses import parse_address, parse_subnet
from ovenbird.model.cluster import Cluster
from ovenbird.model.objects.kinds import ExternalNetwork, FloatingIP, Key, Network, Router
from ovenbird.plan.admission.findings import FieldRef, Findings
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.mtu import is_bridged


@dataclass(frozen=True, slots=True, kw_only=True)
class RoutedPhysnets:
    """The routed physical networks of the cluster configuration."""

    names: frozenset[str] = frozenset()
    taken: Mapping[str, str] = field(default_factory=dict)
    """Address of a host or BGP neighbor -> a description of its owner."""


def routed_physnets(cluster: Cluster) -> RoutedPhysnets:
    """Extract the routed physical networks and the addresses in use from the cluster configuration."""
    taken = {one: f"host {host.name}" for host in cluster.hosts for one in (host.address, host.endpoint)}
    for host in cluster.hosts:
        for neighbor in host.bgp.neighbors if host.bgp is not None else ():
            taken[neighbor.address] = f"the BGP neighbor of {host.name}"
    return RoutedPhysnets(names=cluster.routed, taken=taken)


@dataclass(frozen=True, slots=True, kw_only=True)
class RoutedChecks:
    """Checks objects on routed physical networks."""

    view: InventoryView
    found: Findings
    routed: RoutedPhysnets

    def check_all(self, changing: Iterable[Key]) -> None:
        """Record the problems of the changed objects, and of the objects that use a changed external network."""
        if not self.routed.names:
            return
        for key in sorted({each for one in changing for each in (one, *self._users(one))}):
            declared = self.view.get(key)
            match declared.spec if declared is not None else None:
                case ExternalNetwork() as external if external.physnet in self.routed.names:
                    self._external(key, external)
                case Network(physnet=str() as physnet) if physnet in self.routed.names:
                    message = f"{physnet} is routed, so it cannot have VLAN networks"
                    self._problem(message, FieldRef(key, ("physnet",)), "remove physnet and vlan to use tunnels")
                case Router() as router if is_bridged(router):
                    self._bridged(key, router)
                case FloatingIP(distributed=True) as floating:
                    self._distributed(key, floating)

    def _users(self, key: Key) -> Iterable[Key]:
        return self.view.users(key) if key.kind == "ExternalNetwork" else ()

    def _problem(self, message: str, place: FieldRef, hint: str) -> None:
        self.found.unmet(message, place, hint=hint)

    def _external(self, key: Key, spec: ExternalNetwork) -> None:
        if spec.vlan is not None:
            message = f"{spec.physnet} is routed, so it has no VLANs"
            self._problem(message, FieldRef(key, ("vlan",)), "remove vlan")
        if spec.gateway is None:
            message = (
                f"{spec.physnet} is routed, so the network needs a 'gateway' address, which every gateway host "
                "configures locally"
            )
            self._problem(message, FieldRef(key), "set 'gateway' to an otherwise unused address in the network")
        if spec.cidr6 is not None:
            message = f"{spec.physnet} is routed, and gateways advertise only IPv4 routes"
            self._problem(message, FieldRef(key, ("cidr6",)), "remove cidr6, or use a physical network with uplinks")
        subnet = parse_subnet(spec.cidr)
        for address, owner in sorted(self.routed.taken.items()):
            if parse_address(address) in subnet:
                message = (
                    f"{spec.cidr} contains {address}, the address of {owner}, which gateways could then no longer reach"
                )
                self._problem(message, FieldRef(key, ("cidr",)), "use a subnet that is not used for anything else")

    def _bridged(self, key: Key, spec: Router) -> None:
        for gateway_port in spec.externals:
            if (physnet := self._physnet(gateway_port.network)) is not None:
                message = f'redirect "bridged" requires a shared layer 2 network, but {physnet} is routed'
                self._problem(message, FieldRef(key, ("gateways", "redirect")), "remove 'redirect'")

    def _distributed(self, key: Key, spec: FloatingIP) -> None:
        if (physnet := self._physnet(spec.network)) is not None:
            message = f"cannot be distributed: {physnet} is routed, and only gateways advertise routes"
            self._problem(message, FieldRef(key, ("distributed",)), "remove 'distributed'")

    def _physnet(self, network: str) -> str | None:
        """Return the physical network of an ExternalNetwork if it is routed, otherwise None."""
        spec = self.view.spec(ExternalNetwork, network)
        return spec.physnet if spec is not None and spec.physnet in self.routed.names else None
