"""The spec of the LoadBalancer kind."""

from typing import Annotated, Literal

from pydantic import Field

from ovenbird.model.input.address_fields import Address, Address6, L4Port
from ovenbird.model.input.spellings import Spelling
from ovenbird.model.names import Name
from ovenbird.model.objects.metadata import NetworkObject
from ovenbird.model.objects.spec import Spec


class HealthCheck(Spec):
    """Health check of a load balancer's targets: a connection attempt for TCP, a datagram for UDP."""

    interval_s: Annotated[int, Field(ge=1, le=3600)] = 2
    """Seconds between probes."""
    timeout_s: Annotated[int, Field(ge=1, le=3600)] = 2
    """Seconds after which an unanswered probe counts as failed."""
    failures: Annotated[int, Field(ge=1, le=100)] = 2
    """Number of consecutive failed probes after which a target stops receiving new connections."""
    successes: Annotated[int, Field(ge=1, le=100)] = 2
    """Number of consecutive successful probes after which a target receives new connections again."""


class Target(Spec):
    """A backend of a load balancer."""

    port: Name
    """Name of the Port that receives the connections."""
    target_port: L4Port | None = None
    """TCP or UDP port that the workload listens on. Defaults to the port that clients connect to."""


class BalancedPort(Spec):
    """A listener: one TCP or UDP port of a load balancer, with its targets."""

    port: L4Port
    """TCP or UDP port that clients connect to."""
    targets: Annotated[tuple[Target, ...], Field(min_length=1)]
    """Backends across which new connections are distributed. A single target gives plain port forwarding."""


class LoadBalancer(NetworkObject):
    """An external or internal address whose TCP or UDP ports are each forwarded to one or more workloads (DNAT)."""

    network: Name
    """Name of the ExternalNetwork or Network of the address. All targets must be behind one router connected to it.

    An address in a Network is internal: only the workloads behind that router reach it.
    """
    address: Address | None = None
    """IPv4 address of the load balancer. Allocated from the network's pool or subnet by default.

    Load balancers on the same router may share an address if no two use the same protocol and port.
    """
    address6: Address6 | None = None
    """IPv6 address of the load balancer, in the network's `cidr6`. It is forwarded to the targets' IPv6 addresses."""
    protocol: Literal["tcp", "udp"] = "tcp"
    """Protocol of all listeners."""
    ports: Annotated[tuple[BalancedPort, ...], Field(min_length=1)]
    """The listeners, each with a port and its targets."""
    affinity: Literal["none", "client"] = "none"
    """Session affinity. With "client", all connections from one client address go to the same target."""
    health_check: Annotated[HealthCheck | None, Spelling.SWITCH] = None
    """Stops sending new connections to targets that do not answer. Disabled by default; true uses default settings."""
