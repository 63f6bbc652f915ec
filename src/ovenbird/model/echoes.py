"""Pings, first packets of TCP, or datagrams that hosts send as if workloads did: `ovenbird check connectivity`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from ovenbird.model.host_requests import HostRequest
from ovenbird.model.tunnel_facts import TunnelFault

MARK = ":echoes"
"""No host has such a name: the other marks are by host."""
CLOSED, OPEN = 1, 2
"""What a port answered, or whoever speaks for it. Agents that know only pings answer greater numbers."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Echo:
    """One ping."""

    number: int
    host: str
    port: str
    """Port that it leaves by."""
    from_mac: str
    to_mac: str
    source: str
    target: str
    sizes: tuple[int, ...]
    """Of whole IP packets, which must not be fragmented."""
    tcp: int = 0
    """Port at which a connection is begun instead; its answer is `CLOSED` or `OPEN`, not a size."""
    udp: int = 0
    """Port to which a datagram is sent instead. Who listens there need not answer, so the receiver's host listens."""
    to_host: str = ""
    to_port: str = ""
    """Host and port of the workload that gets it, if it is one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EchoBatchRequest(HostRequest):
    """All that are sent at the same time."""

    echoes: tuple[Echo, ...]
    tunnels: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Host -> peers whose tunnels it is to probe instead, to explain pings that failed."""
    underlay_mtu: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class EchoReport:
    """What became of the pings that the whole cluster was told to send last."""

    id: str
    answered: Mapping[str, int] = field(default_factory=dict)
    """Number of a ping -> size of the greatest packet that was answered."""
    arrived: tuple[int, ...] = field(default_factory=tuple)
    """Numbers of the datagrams that came to workloads of this host."""
    tunnels: tuple[TunnelFault, ...] = field(default_factory=tuple)
    """Those of the probed tunnels that fail."""
    trouble: str = ""
    """Why some could not be sent."""
