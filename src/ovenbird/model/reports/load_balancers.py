"""Value types for the targets of load balancers and the results of OVN's health checks."""

from dataclasses import dataclass

from ovenbird.model.cluster import bracketed

Exclusion = tuple[str, str]
"""A listener, and a target that gets none of its new connections because of its path. Both are ADDRESS:PORT."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceMonitor:
    """The health check of one target in SB. Load balancers with the same target share it."""

    port: str
    address: str
    number: int
    protocol: str
    is_online: bool | None
    """None until the first result. OVN sends connections to the target in the meantime."""
    pending_s: float = 0.0
    """How long the first result has been pending."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TargetView:
    """One address and TCP or UDP port that connections are sent to."""

    port: str
    """The Port that has the address."""
    address: str
    number: int
    holder: str | None = None
    """For a virtual IP, the Port that holds it, or "" if none does."""
    monitor: ServiceMonitor | None = None
    """None without a health check, before ovn-northd has created it, and while SB cannot be read."""

    @property
    def served_by(self) -> str:
        """The Port that receives the connections and the probes."""
        return self.holder or self.port

    @property
    def is_offline(self) -> bool:
        """Whether it has failed its health check."""
        return self.monitor is not None and self.monitor.is_online is False

    @property
    def socket(self) -> str:
        """The address and port in OVN's notation."""
        return f"{bracketed(self.address)}:{self.number}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Listener:
    """One address and port of a load balancer."""

    socket: str
    targets: tuple[TargetView, ...]
