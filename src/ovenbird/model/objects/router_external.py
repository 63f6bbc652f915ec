"""The spec of a router's gateway port on an external network."""

from typing import Self

from pydantic import model_validator

from ovenbird.model.input.address_fields import Address, Address6
from ovenbird.model.names import Name
from ovenbird.model.objects.qos import Qos
from ovenbird.model.objects.spec import Spec


class Outgoing(Spec):
    """An additional SNAT (egress) address for some of a router's workloads."""

    address: Address
    """An otherwise unused IPv4 address in the external network."""
    networks: tuple[Name, ...] = ()
    """Networks of the router whose workloads use this address."""
    ports: tuple[Name, ...] = ()
    """Ports that use this address. This takes precedence over the address for their network."""

    @model_validator(mode="after")
    def _require_networks_or_ports(self) -> Self:
        if not self.networks and not self.ports:
            raise ValueError(f"nothing uses the outgoing address {self.address}; set networks or ports")
        return self


class RouterExternal(Spec):
    """A router's gateway port on an external network."""

    network: Name
    """Name of the ExternalNetwork that the router is connected to."""
    address: Address | None = None
    """IPv4 address of the gateway port. Allocated from the network's pool by default."""
    snat: bool = True
    """Whether the traffic of workloads without a floating IP is translated to the router's address (SNAT)."""
    address6: Address6 | None = None
    """IPv6 address of the gateway port, in the network's `cidr6`. Derived from its MAC address by default."""
    snat6: bool = False
    """Whether workloads' IPv6 traffic is translated to the router's IPv6 address (SNAT).

    Needed only if the upstream router does not route the networks' prefixes to this router.
    """
    qos: Qos | None = None
    """Rate limits and DSCP marking for traffic through the gateway port.

    The limits apply on each gateway separately.
    """
    outgoing: tuple[Outgoing, ...] = ()
    """Additional SNAT (egress) addresses for specific networks and ports, used instead of the router's address."""

    def outgoing_address(self, kind: str, name: str) -> str:
        """Return the SNAT address that is configured for a Network or Port, or "" if there is none."""
        chosen = (each for each in self.outgoing if name in (each.networks if kind == "Network" else each.ports))
        return next((each.address for each in chosen), "")
