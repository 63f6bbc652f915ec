"""A router's legs: what is placed on gateways. Most have one; active-active ones, and those with `further`, several.

Each leg has gateways in an order, a home, and one gateway that carries it. A leg is named like its router; the legs of
an active-active router are "ROUTER_1", "ROUTER_2", ..., those into further networks "ROUTER_NETWORK" (declared names
hold no underscore). In NB a leg is a distributed gateway port, which OVN moves by itself when BFD sees its gateway
dead, or a gateway router of its own, pinned to one chassis, which only the controller moves.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from ovenbird.model.addresses import derived_mac
from ovenbird.model.objects import Declared, Router
from ovenbird.plan.declared import names
from ovenbird.plan.declared.rows import row_uuid

PINNED_MODES = frozenset({"gateway-router", "active-active"})
"""Modes whose legs are gateway routers."""
SHARED = "shared"
ACTIVE_ACTIVE = "active-active"
DEFAULT_ACTIVE = 2
"""Legs of an active-active router when `gateways.active` is not given."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayPort:
    """One leg of a router."""

    name: str
    router: str
    number: int
    """1, 2, ..."""
    network: str
    """ExternalNetwork that it leads to."""
    address: str
    """In that network; "" before admission assigned one."""
    mac: str
    pinned: bool
    """Whether it is a gateway router."""

    @property
    def port(self) -> str:
        """Name of the router's port in the external network."""
        if self.pinned:
            return names.pinned_port(self.name, self.network)
        return names.router_port(self.router, self.network)

    @property
    def peer(self) -> str:
        """Name of the external network's port that leads to the leg."""
        return names.peer_port(self.network, names.gateway_router_name(self.name) if self.pinned else self.router)

    @property
    def binding(self) -> str:
        """SB's logical port whose chassis is the gateway that carries the leg."""
        if self.pinned:
            return self.port
        return names.chassisredirect_port(self.router, self.network)

    @property
    def group_binding(self) -> str:
        """SB's logical port that refers to the HA_Chassis_Group of the leg's gateways."""
        return f"cr-{names.watch_port(self.name)}" if self.pinned else self.binding


def is_pinned(spec: Router) -> bool:
    """Whether a router's legs are gateway routers."""
    return spec.external is not None and spec.gateways.mode in PINNED_MODES


def gateway_port_count(spec: Router) -> int:
    """Return how many legs, and so how many external addresses, a router has."""
    if spec.external is None:
        return 0
    return (spec.gateways.active or DEFAULT_ACTIVE) if spec.gateways.mode == ACTIVE_ACTIVE else len(spec.externals)


def gateway_port_networks(spec: Router) -> tuple[str, ...]:
    """Return the ExternalNetwork of each of a router's legs."""
    if spec.gateways.mode != ACTIVE_ACTIVE:
        return tuple(external.network for external in spec.externals)
    return (spec.external.network,) * gateway_port_count(spec) if spec.external else ()


def gateway_port_names(router: str, spec: Router) -> tuple[str, ...]:
    """Return the names of a router's legs."""
    wanted = gateway_port_count(spec)
    if spec.gateways.mode != ACTIVE_ACTIVE:
        return (router,)[:wanted] + tuple(f"{router}_{each.network}" for each in spec.further)
    return tuple(f"{router}_{number}" for number in range(1, wanted + 1))


def router_of(leg: str) -> str:
    """Return the name of a leg's router."""
    return leg.partition("_")[0]


def gateway_ports_of(declared: Declared) -> Iterator[GatewayPort]:
    """Yield the legs of a declared router, in their order."""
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
            pinned=is_pinned(spec),
        )


def floating_ip_gateway_port(router: Declared, port: str) -> GatewayPort | None:
    """Return the leg that a port's floating IP is on; the same as long as the router has as many legs."""
    legs = tuple(gateway_ports_of(router))
    return legs[int(row_uuid("Leg", port)[:8], 16) % len(legs)] if legs else None
