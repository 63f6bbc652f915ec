"""What people declare of a router's leg into an external network."""

from __future__ import annotations

from typing import Self

from pydantic import model_validator

from ovenbird.model.address_fields import Address, Address6
from ovenbird.model.names import Name
from ovenbird.model.qos import Qos
from ovenbird.model.spec import Spec


class Outgoing(Spec):
    """An address by which the outside sees some of a router's workloads."""

    address: Address
    """An address of the external network that nothing else has."""
    networks: tuple[Name, ...] = ()
    """Networks of the router whose workloads have it."""
    ports: tuple[Name, ...] = ()
    """Ports that have it, whatever their network has."""

    @model_validator(mode="after")
    def _require_networks_or_ports(self) -> Self:
        if not self.networks and not self.ports:
            raise ValueError(f"nobody has {self.address}: give networks or ports")
        return self


class RouterExternal(Spec):
    """A router's leg into an external network."""

    network: Name
    """ExternalNetwork that the router leads to."""
    address: Address | None = None
    """Allocated from the network's pool when not given."""
    snat: bool = True
    """Whether workloads without a floating IP reach the external network from the router's address."""
    address6: Address6 | None = None
    """The router's address in the network's `cidr6`; follows from the router's MAC when not given."""
    snat6: bool = False
    """Whether workloads reach the external network from the router's IPv6 address: only for networks whose prefixes
    nobody outside routes to this router."""
    qos: Qos | None = None
    """Limits and mark of what passes between the router and this network, on each gateway for itself."""
    outgoing: tuple[Outgoing, ...] = ()
    """Other addresses than the router's own for what some of its networks and ports send."""

    def outgoing_address(self, kind: str, name: str) -> str:
        """Return the address that a Network or a Port is to have outside, "" if none was chosen."""
        chosen = (each for each in self.outgoing if name in (each.networks if kind == "Network" else each.ports))
        return next((each.address for each in chosen), "")
