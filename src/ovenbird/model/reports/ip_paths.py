"""What a gateway's IP probes show about the path from an external network's routers to the outside and back."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class IpPath:
    """The result of one gateway's probes of one path, which is named after its network's next hop."""

    physnet: str = ""
    target: str = ""
    source: str = ""
    """The router's address that got the last reply, or else the first one that is tried."""
    source_count: int = 0
    """From how many addresses it probes when replies are missing."""
    is_active: bool = False
    """Whether the gateway serves a router on this path. Otherwise this is its last result, if that was silent."""
    is_answered: bool = False
    """Whether the latest probes have been answered."""
    is_silent: bool = False
    """Whether none has been answered for about three seconds, or for one while another gateway gets replies."""
    is_blocked: bool = False
    """Whether it is silent, no other IP packet arrives either, and nothing shows that the target ignores pings."""
    has_answered: bool = False
    """Whether the target has answered since the agent started."""

    @property
    def is_working(self) -> bool:
        """Whether it proves that the gateway passes IP traffic in both directions."""
        return self.is_active and self.is_answered

    def speaks_against(self, other: IpPath) -> bool:
        """Return whether this silence is the gateway's own, given the result of another gateway.

        The upstream may block one address, and a target that has never answered this gateway may ignore pings.
        """
        has_same_target = self.target == other.target
        rules_out_address = self.source_count > 1 or self.source == other.source
        rules_out_target = (
            (self.has_answered or has_same_target) if self.is_blocked else self.has_answered and has_same_target
        )
        return self.is_silent and other.is_working and rules_out_address and rules_out_target


def describe_failure(path: IpPath) -> str:
    """Return a silent path's result for users."""
    return f"its IP probes to {path.target} get no reply"
