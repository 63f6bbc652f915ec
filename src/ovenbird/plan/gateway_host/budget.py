"""Divides an uplink's budget of ARP and neighbor discovery frames (docs/reference/physical-network.md). Pure."""

from __future__ import annotations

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
    """In addition: for announcements after a takeover, and for retries after a missed probe."""


def shares(frames_per_s: int, next_hops: int) -> Shares:
    """Return the shares. Address conflict probes get what the next hops do not need."""
    path, each = min(MAX_PROBES_PER_S, frames_per_s / 2), min(MAX_PROBES_PER_S, frames_per_s / 10)
    others = min(frames_per_s / 4, each * max(0, next_hops - 1))
    left = 0.9 * frames_per_s - (path if next_hops else 0) - others
    return Shares(
        path=path,
        each_next_hop=each,
        other_next_hops=others,
        announcements=frames_per_s / 10,
        conflicts=math.floor(left) or left,
        extra=frames_per_s / 2,
    )


@dataclass(slots=True)
class Bucket:
    """A token bucket."""

    tokens: float = math.inf
    _at_s: float = 0.0

    def fill(self, rate_per_s: float, burst: float, now_s: float) -> None:
        """Add the tokens since the last call."""
        self.tokens, self._at_s = min(max(1.0, burst), self.tokens + rate_per_s * (now_s - self._at_s)), now_s

    def take(self) -> bool:
        """Take a token if there is one."""
        has_one = self.tokens >= 1 - 1e-6
        self.tokens -= has_one
        return has_one
