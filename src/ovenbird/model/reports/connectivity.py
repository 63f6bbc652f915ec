"""Pings, TCP SYNs and UDP datagrams that hosts send on behalf of workloads, for `ovenbird check connectivity`."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from ovenbird.model.records.requests import HostRequest
from ovenbird.model.reports.sections import TunnelFault

CLOSED, OPEN = 1, 2
"""Results of a TCP probe. Agents that support only pings report a packet size instead, which is larger."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Echo:
    """One probe."""

    number: int
    host: str
    port: str
    """The logical port that the probe is sent from."""
    from_mac: str
    to_mac: str
    source: str
    target: str
    sizes: tuple[int, ...]
    """Sizes of the complete IP packets, which must not be fragmented."""
    tcp: int = 0
    """If set, send a SYN to this TCP port instead of a ping. The result is `CLOSED` or `OPEN` instead of a size."""
    udp: int = 0
    """If set, send a datagram to this UDP port instead. A service need not reply, so the receiving host listens."""
    to_host: str = ""
    to_port: str = ""
    """The host and logical port of the receiver, if it is a workload."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Peer:
    """A host with both of its addresses."""

    name: str
    address: str
    endpoint: str


@dataclass(frozen=True, slots=True, kw_only=True)
class EndpointRequest(HostRequest):
    """A request to check new tunnel endpoints."""

    endpoints: Mapping[str, str]
    """Host -> the address to check."""
    peers: tuple[Peer, ...]
    """The chassis that are up, as they would be after the change."""
    underlay_mtu: int


@dataclass(frozen=True, slots=True, kw_only=True)
class EndpointReport:
    """A host's result for the latest `EndpointRequest`."""

    id: str
    trouble: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class EchoBatchRequest(HostRequest):
    """A request for probes that are sent at the same time."""

    echoes: tuple[Echo, ...]
    tunnels: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Host -> peers whose tunnels it should probe instead, to explain failed pings."""
    underlay_mtu: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class EchoReport:
    """A host's results for the latest `EchoBatchRequest`."""

    id: str
    answered: Mapping[str, int] = field(default_factory=dict)
    """Probe number -> size of the largest packet that was answered."""
    arrived: tuple[int, ...] = field(default_factory=tuple)
    """The numbers of the datagrams that reached workloads on this host."""
    tunnels: tuple[TunnelFault, ...] = field(default_factory=tuple)
    """The probed tunnels that failed."""
    trouble: str = ""
    """Why some probes could not be sent."""
