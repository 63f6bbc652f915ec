"""What a gateway's IP probes show about the path from an external network's routers to the outside and back."""

from __future__ import annotations

from dataclasses import dataclass

from ovenbird.model.reports.loss import Loss


@dataclass(frozen=True, slots=True, kw_only=True)
class IpPath:
    """The result of one gateway's probes of one path, which is named after its network's next hop."""

    physnet: str = ""
    target: str = ""
    is_active: bool = False
    """Whether the gateway serves a router on this path. Otherwise it probes only to see a failure end."""
    is_answered: bool = False
    """Whether most of the latest probes have been answered."""
    is_silent: bool = False
    """Whether none has been answered for about three seconds."""
    has_answered: bool = False
    """Whether any has been answered since the agent started."""
    loss: Loss | None = None

    @property
    def is_lossy(self) -> bool:
        """Whether it has a lasting and significant loss."""
        return self.loss is not None and self.loss.least > 0

    @property
    def is_failing(self) -> bool:
        """Whether it is silent or lossy."""
        return self.is_silent or self.is_lossy

    @property
    def is_working(self) -> bool:
        """Whether it proves that the gateway passes IP traffic in both directions."""
        return self.is_active and self.is_answered and not self.is_lossy


def describe_failure(path: IpPath) -> str:
    """Return a failing path's result for users."""
    if path.is_silent or path.loss is None:
        return f"its IP probes to {path.target} get no reply"
    return f"its IP probes to {path.target} lose {path.loss.percent:.0f} % of packets"
