"""What a gateway port requires of its gateways, and the names of the measurements that show it."""

from collections.abc import Collection
from dataclasses import dataclass

from ovenbird.plan.gateways.values import Fault
from ovenbird.plan.objects.rows import Gateway

OVN_CONTROLLER = "ovn-controller"
OVS_VSWITCHD = "ovs-vswitchd"
UPLINK = "uplink"
BRIDGE = "bridge"
FLOWS = "flows"
TUNNELS = "tunnels"
IP_PROBES = "IP forwarding"
NEXT_HOP = "next hop of "
BY_IPV6 = " by IPv6"
"""The suffix after a network's name for its IPv6 next hop."""
ROUTE = "route via "
CUT_OFF_CHECKS = frozenset({UPLINK, BRIDGE, FLOWS, OVS_VSWITCHD})
"""If one of these checks fails, no traffic passes."""
_ALWAYS = CUT_OFF_CHECKS | {OVN_CONTROLLER}


def hop_name(network: str, gateways: Collection[str | None], address: str) -> str:
    """Return the measurement name of a next hop in an ExternalNetwork. `gateways` are the network's own next hops."""
    if address in gateways:
        return f"{NEXT_HOP}{network}{BY_IPV6 if ':' in address else ''}"
    return f"{ROUTE}{address} in {network}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Requirements:
    """What a gateway port requires of its active gateway, in addition to working daemons."""

    physnets: frozenset[str]
    """The physical networks that need a working uplink and bridge."""
    next_hops: frozenset[str] = frozenset()
    """The measurements of the default next hops in its external network."""
    routes: frozenset[str] = frozenset()
    """The measurements of its static routes' next hops."""

    def __or__(self, other: Requirements) -> Requirements:
        """Return the combined requirements of routers that move together."""
        return Requirements(
            physnets=self.physnets | other.physnets,
            next_hops=self.next_hops | other.next_hops,
            routes=self.routes | other.routes,
        )

    @property
    def measured(self) -> frozenset[str]:
        """All relevant measurements."""
        return _ALWAYS | self.next_hops | self.routes

    def fault(self, what: str, failed: Collection[str]) -> Fault:
        """Return the fault that one of these failed checks shows."""
        if what in CUT_OFF_CHECKS:
            return Fault.CUT_OFF
        if what in self.next_hops:
            return Fault.DEAD_NEXT_HOP if self.next_hops.issubset(failed) else Fault.DEAD_FAMILY
        return Fault.NONE if what == OVN_CONTROLLER else Fault.DEAD_ROUTE  # its installed flows keep working


@dataclass(frozen=True, slots=True, kw_only=True)
class RouterNeed:
    """The placement needs of a gateway port: its physical network and the number of gateways."""

    name: str
    physnet: str
    count: int = 5
    together: str = ""
    """Ports with the same value share the same gateways in the same order; "" gives a port its own order."""
    zones: frozenset[str] = frozenset()
    """The availability zones that its gateways must be in; empty means any."""
    inward: frozenset[str] = frozenset()
    """The physical networks of the VLAN networks behind the router. Return traffic leaves the gateway through them."""
    pinned: bool = False
    """Whether only the controller moves it, while OVN ignores BFD for it."""
    apart: str = ""
    """Ports with the same value are placed on different gateways, if there are enough."""
    requirements: Requirements | None = None
    """The health checks that its gateway must pass. Ports that share an order have the same."""

    @property
    def physnets(self) -> frozenset[str]:
        """The physical networks that its gateways need an uplink to."""
        return self.inward | {self.physnet}


def is_eligible(gateway: Gateway, router: RouterNeed) -> bool:
    """Return whether a gateway is eligible for a gateway port, by physical networks and zone."""
    return router.physnets <= gateway.physnets and (not router.zones or gateway.zone in router.zones)
