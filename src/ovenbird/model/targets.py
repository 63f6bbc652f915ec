"""The targets of load balancers, and what OVN's health checks report of them. Values only."""

from __future__ import annotations

from dataclasses import dataclass

from ovenbird.model.cluster import bracketed


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceMonitor:
    """The health check of one target in SB; load balancers with the same target share it."""

    port: str
    address: str
    number: int
    protocol: str
    is_online: bool | None
    """None until there is a first result; OVN sends connections there meanwhile."""
    pending_s: float = 0.0
    """How long it has been without one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TargetView:
    """One address and TCP or UDP port that connections are sent to."""

    port: str
    """The Port that has the address."""
    address: str
    number: int
    monitor: ServiceMonitor | None = None
    """None without a health check, before ovn-northd has created it, and while SB cannot be read."""

    @property
    def socket(self) -> str:
        """Address and port as OVN writes them."""
        return f"{bracketed(self.address)}:{self.number}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Listener:
    """One external address and port of a load balancer."""

    socket: str
    targets: tuple[TargetView, ...]
