"""The inventory of workloads on each host, according to SB and the hosts' switches. Values only."""

from bisect import bisect_left
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from enum import Enum, StrEnum


class Kind(Enum):
    """How a workload was plugged in, and which system owns its port."""

    ATTACHMENT = "attachment"
    """By `ovenbird port attach`."""
    GUEST = "guest"
    """By a hypervisor, a container engine or a script; the port is declared, or does not exist."""
    FOREIGN = "foreign"
    """Its port was created by another system, such as Neutron or Incus."""


class State(StrEnum):
    """Whether a workload has network connectivity."""

    ATTACHED = "attached"
    PENDING = "pending"
    WAITING = "waiting"
    """On the target host of a live migration: OVN blocks the port there until the guest sends a RARP."""
    FAILED = "failed"
    UNKNOWN = "unknown"
    """Its host is down, or SB cannot be read."""


class Fault(StrEnum):
    """Why a running workload has no network."""

    UNBOUND = "unbound"
    CONTESTED = "contested"
    WRONG_HOST = "wrong_host"
    NOT_ACTIVATED = "not_activated"
    ATTACH_FAILED = "attach_failed"
    NO_UPLINK = "no_uplink"
    PORT_DELETED = "port_deleted"
    NO_PORT = "no_port"
    WRONG_MAC = "wrong_mac"
    DEAD_INTERFACE = "dead_interface"

    @property
    def is_guest_error(self) -> bool:
        """Whether the cause is the guest's own configuration, which is a warning and does not affect health."""
        return self in (Fault.NO_PORT, Fault.WRONG_MAC, Fault.DEAD_INTERFACE)


@dataclass(frozen=True, slots=True, kw_only=True)
class Workload:
    """One port on one host. A port that migrates, or that two guests claim, is on two hosts."""

    port: str
    host: str
    kind: Kind
    state: State
    fault: Fault | None = None
    detail: str = ""
    """The cause of a fault or of a state other than attached."""
    hint: str = ""
    physnets: frozenset[str] = frozenset()
    """Physical networks to which it needs an uplink on its own host."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayPort:
    """The gateway port of a foreign router, which another system created."""

    port: str
    """Its logical port in SB."""
    router: str
    host: str = ""
    """The chassis that has claimed it; "" for none."""
    physnet: str = ""
    """Empty if the port does not lead to a physical network."""
    is_mapped: bool = True
    """Whether its host has a bridge mapping for that physical network."""
    is_pinned: bool = False
    """Whether its router is a gateway router, which `options:chassis` binds to one chassis."""
    unclaimed_s: float = 0.0
    """How long it has been seen without a chassis."""
    managed_as: str = ""
    """Its name in `ovenbird gateway` commands; "" if Ovenbird does not move it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ExternalPort:
    """A port of another system through which a host serves machines outside OVN, such as SR-IOV guests."""

    port: str
    host: str
    is_l2gateway: bool = False
    """Whether its type is `l2gateway` instead of `external`."""
    physnets: frozenset[str] = frozenset()
    only_peer: str = ""
    """The other member of its HA chassis group if just one is up. OVN releases the port when that one stops."""
    follows: str = ""
    """The router with which Ovenbird moves it, by its name in `ovenbird gateway` commands; "" for none."""
    standbys: frozenset[str] = frozenset()
    """The other gateways that it shares with that router."""
    is_in_step: bool = True
    """Whether its group prefers the same gateway as that router's list."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkloadInventory:
    """The workloads, foreign gateway ports and external ports on all hosts."""

    by_host: Mapping[str, tuple[Workload, ...]] = field(default_factory=dict)
    """Sorted by port; hosts without workloads are absent."""
    gateway_ports: tuple[GatewayPort, ...] = ()
    external_ports: tuple[ExternalPort, ...] = ()
    bound: Mapping[str, str] = field(default_factory=dict)
    """Port of any type, virtual ones included -> the host that SB sends its packets to."""
    down: Mapping[str, str] = field(default_factory=dict)
    """Host that is down or not reporting -> the evidence. Its workloads are the last known ones, in state unknown."""
    plugged: Mapping[str, int] = field(default_factory=dict)
    """Host -> number of workloads on its switch, from a recent host report."""
    unregistered: frozenset[str] = frozenset()
    """Hosts without a chassis in SB, which therefore lists none of their guests."""
    unreadable: str = ""
    """Why SB cannot be read; "" if it can. Guests and gateway ports are then the last known, and may be incomplete."""
    unreadable_s: float = 0.0
    """How long SB has been unreadable."""

    def workloads(self) -> Iterator[Workload]:
        """Yield all workloads."""
        for there in self.by_host.values():
            yield from there

    def on(self, host: str) -> tuple[Workload, ...]:
        """Return the workloads of a host."""
        return self.by_host.get(host, ())

    def find(self, host: str, port: str) -> Workload | None:
        """Return the workload of a port on a host."""
        there = self.on(host)
        at = bisect_left(there, port, key=lambda each: each.port)
        return there[at] if at < len(there) and there[at].port == port else None

    def unmanaged_routers_on(self, host: str) -> tuple[str, ...]:
        """Return the foreign routers that stay on a host when it is drained."""
        return tuple(sorted({each.router for each in self.gateway_ports_on(host) if not each.managed_as}))

    def external_ports_on(self, host: str) -> tuple[ExternalPort, ...]:
        """Return the external ports that a host has claimed."""
        return tuple(each for each in self.external_ports if each.host == host)

    def external_ports_needing(self, host: str) -> tuple[str, ...]:
        """Return the external ports that still depend on a host when it is drained."""
        needing = (each for each in self.external_ports if host in (each.host, each.only_peer))
        return tuple(each.port for each in needing if not (each.standbys and each.is_in_step))

    def gateway_ports_on(self, host: str) -> tuple[GatewayPort, ...]:
        """Return the foreign gateway ports that a host has claimed."""
        return tuple(each for each in self.gateway_ports if each.host == host)
