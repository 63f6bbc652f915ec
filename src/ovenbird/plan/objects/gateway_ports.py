"""The gateway ports of a router, which are the unit that is placed on gateways.

Most routers have one gateway port. Active-active routers and routers with `further` have several. Each gateway port has
an ordered list of gateways, a preferred gateway, and one active gateway.

A gateway port has the name of its router. Those of an active-active router are named "ROUTER_1", "ROUTER_2" and so on,
and those on additional networks "ROUTER_NETWORK" (declared names contain no underscore).

In the modes "gateway-router" and "active-active", each gateway port is on an edge router of its own, which a transit
switch connects to the declared router. In the other modes it is on the declared router itself.

A gateway port is a distributed gateway port, which OVN moves when BFD detects a gateway failure, unless it is pinned.
Its edge router is then an OVN gateway router, which is bound to one chassis and which only the controller moves.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from ovenbird.model.addresses import derived_mac, format_address, parse_address
from ovenbird.model.ipv6 import offset_address6
from ovenbird.model.objects.kinds import Declared, Router
from ovenbird.plan.objects import names
from ovenbird.plan.objects.rows import row_uuid

EDGE_MODES = frozenset({"gateway-router", "active-active"})
"""The modes that use edge routers."""
SHARED = "shared"
SHARED_FIELDS = ("count", "zones", "failback", "failback_delay_s")
"""The fields of `gateways` that must be equal among routers that share a gateway list."""
ACTIVE_ACTIVE = "active-active"
DEFAULT_ACTIVE = 2
"""Number of gateway ports of an active-active router if `gateways.active` is not set."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayPort:
    """One gateway port of a router."""

    name: str
    router: str
    number: int
    """The 1-based position among the router's gateway ports."""
    network: str
    """The name of its ExternalNetwork."""
    address: str
    """Its address in that network; "" until admission has assigned one."""
    mac: str
    is_on_edge_router: bool
    pinned: bool
    """Whether its edge router is an OVN gateway router, which only the controller moves."""

    @property
    def logical_router(self) -> str:
        """The UUID of the Logical_Router that has this port and its NAT rows."""
        return names.edge_router(self.name) if self.is_on_edge_router else names.logical_router(self.router)

    @property
    def port(self) -> str:
        """The name of the logical router port on the external network."""
        if self.is_on_edge_router:
            return names.edge_port(self.name, self.network)
        return names.router_port(self.router, self.network)

    @property
    def peer(self) -> str:
        """The name of the peer port on the external network's switch."""
        router = names.edge_router_name(self.name) if self.is_on_edge_router else self.router
        return names.peer_port(self.network, router)

    @property
    def binding(self) -> str:
        """The SB logical port that is bound to the active gateway."""
        return self.port if self.pinned else f"cr-{self.port}"

    @property
    def group_binding(self) -> str:
        """The SB logical port that refers to the HA_Chassis_Group of this gateway port."""
        return f"cr-{names.watch_port(self.name)}" if self.pinned else self.binding


def has_edge_routers(spec: Router) -> bool:
    """Whether each gateway port of a router is on an edge router."""
    return spec.external is not None and spec.gateways.mode in EDGE_MODES


def is_pinned(router: Declared) -> bool:
    """Whether a router's edge routers are OVN gateway routers."""
    return isinstance(router.spec, Router) and has_edge_routers(router.spec) and not router.assigned.bfd_failover


def gateway_port_count(spec: Router) -> int:
    """Return the number of a router's gateway ports, each of which has one external address."""
    if spec.external is None:
        return 0
    return (spec.gateways.active or DEFAULT_ACTIVE) if spec.gateways.mode == ACTIVE_ACTIVE else len(spec.externals)


def gateway_port_networks(spec: Router) -> tuple[str, ...]:
    """Return the ExternalNetwork of each of a router's gateway ports."""
    if spec.gateways.mode != ACTIVE_ACTIVE:
        return tuple(external.network for external in spec.externals)
    return (spec.external.network,) * gateway_port_count(spec) if spec.external else ()


def gateway_port_names(router: str, spec: Router) -> tuple[str, ...]:
    """Return the names of a router's gateway ports."""
    wanted = gateway_port_count(spec)
    if spec.gateways.mode != ACTIVE_ACTIVE:
        return (router,)[:wanted] + tuple(f"{router}_{each.network}" for each in spec.further)
    return tuple(f"{router}_{number}" for number in range(1, wanted + 1))


def router_of(gateway_port: str) -> str:
    """Return the router name for the name of a gateway port."""
    return gateway_port.partition("_")[0]


def gateway_ports_of(declared: Declared) -> Iterator[GatewayPort]:
    """Yield the gateway ports of a declared router, in order."""
    spec, assigned = declared.spec, declared.assigned
    if not isinstance(spec, Router) or spec.external is None:
        return
    addresses = (assigned.address, *assigned.others)
    networks = gateway_port_networks(spec)
    for at, name in enumerate(gateway_port_names(declared.name, spec)):
        address = addresses[at] if at < len(addresses) else ""
        own = assigned.mac if at == 0 else ""
        yield GatewayPort(
            name=name,
            router=declared.name,
            number=at + 1,
            network=networks[at],
            address=address,
            mac=own or derived_mac("router", name, address),
            is_on_edge_router=has_edge_routers(spec),
            pinned=is_pinned(declared),
        )


def floating_ip_gateway_port(router: Declared, port: str) -> GatewayPort | None:
    """Return the gateway port for a port's floating IP. It is stable while the number of gateway ports is unchanged."""
    gateway_ports = tuple(gateway_ports_of(router))
    return gateway_ports[int(row_uuid("Leg", port)[:8], 16) % len(gateway_ports)] if gateway_ports else None


TRANSIT = "169.254.64.0/28"
"""Link-local (RFC 3927), and clear of the metadata address 169.254.169.254."""
TRANSIT_PREFIX = 28
DISTRIBUTED_ADDRESS = "169.254.64.1"
ALL_EDGES, ALL_EDGES6 = "169.254.64.13", "fd6f:7665:6e62:40::d"
"""The next hops that stand for all edge routers. Their MAC address is a multicast address."""
WATCH_ADDRESS = "169.254.64.14"
TRANSIT6 = "fd6f:7665:6e62:40::/64"
"""Unique local (RFC 4193). Link-local addresses would do for routes, but ICMP errors are sent from a port's address."""
DISTRIBUTED_ADDRESS6 = "fd6f:7665:6e62:40::1"
_WATCH_BASE = "169.254.64.16"


def transit_address(number: int) -> str:
    """Return the transit address of the edge router with a 1-based number.

    Each router has its own transit switch, so the addresses never collide. Workloads have no route to them. A network
    behind the router with the same addresses would conflict, so admission rejects it.
    """
    return format_address(parse_address(DISTRIBUTED_ADDRESS) + number)


def transit_address6(number: int) -> str:
    """Return the IPv6 transit address of the edge router with a 1-based number."""
    return offset_address6(DISTRIBUTED_ADDRESS6, number)


def watch_address(number: int) -> str:
    """Return the address of the watch port with a 1-based number. No traffic is ever sent to it."""
    return format_address(parse_address(_WATCH_BASE) + number)
