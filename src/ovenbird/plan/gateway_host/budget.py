"""Divides an uplink's budget of ARP and neighbor discovery frames (docs/reference/physical-network.md). Pure."""

import math
from dataclasses import dataclass

MAX_PROBES_PER_S = 5.0
"""To one next hop."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Shares:
    """Frames per second."""

    path: float
    """Probes of the next hop that stands for the whole path."""
    each_next_hop: float
    other_next_hops: float
    announcements: float
    conflicts: float
    extra: float
    """In addition: for announcements of new addresses, and for retries after a missed probe."""


def shares(frames_per_s: int, next_hops: int) -> Shares:
    """Return the shares. Address conflict probes get what the next hops do not need."""
    path = min(MAX_PROBES_PER_S, frames_per_s / 2)
    each_next_hop = min(MAX_PROBES_PER_S, frames_per_s / 10)
    other_next_hops = min(frames_per_s / 4, each_next_hop * max(0, next_hops - 1))
    probes = path + other_next_hops if next_hops else 0
    left = 0.9 * frames_per_s - probes  # a tenth is for announcements
    return Shares(
        path=path,
        each_next_hop=each_next_hop,
        other_next_hops=other_next_hops,
        announcements=frames_per_s / 10,
        conflicts=math.floor(left) if left >= 1 else left,
        extra=frames_per_s / 2,
    )


@dataclass(slots=True)
class Bucket:
    """A token bucket."""

    tokens: float = math.inf
    _at_s: float = 0.0

    def fill(self, rate_per_s: float, burst: float, now_s: float) -> None:
        """Add the tokens since the last call."""
        capacity = max(1.0, burst)  # a smaller bucket would never hold a token
        self.tokens = min(capacity, self.tokens + rate_per_s * (now_s - self._at_s))
        self._at_s = now_s

    def take(self) -> bool:
        """Take a token if there is one."""
        if self.tokens < 1 - 1e-6:  # tolerate floating-point rounding
            return False
        self.tokens -= 1
        return True
