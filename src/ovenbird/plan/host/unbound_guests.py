"""Guests whose port OVN does not give to the host that they are plugged in on, or gives anew again and again.

ovn-controller notes at each interface since when its port is in force (`ovn-installed-ts`). While two guests claim one
port it goes from host to host, twice a second. Pure; moments are of any clock that only goes forward.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

BIND_GRACE_S = 15.0
"""A guest that starts or moves may be without its port for so long."""
LOSSES, MEMORY_S = 3, 60.0
"""A port that is lost so often within this time is claimed elsewhere, too."""
MAX_REPORTED = 30
"""Ports that a host reports; more have a common cause."""


@dataclass(frozen=True, slots=True)
class Guest:
    """What was seen of one."""

    installed_at: str
    """Since when it has its port, as ovn-controller writes it; "" while it has not."""
    since_s: float
    losses_s: tuple[float, ...] = ()
    """When it lost its port, lately."""

    def is_flapping(self, now_s: float) -> bool:
        """Whether it keeps losing its port."""
        return len(self.losses_s) >= LOSSES and now_s - self.losses_s[-1] < BIND_GRACE_S

    def is_unstable(self, now_s: float) -> bool:
        """Whether it has no steady network."""
        return self.is_flapping(now_s) or (not self.installed_at and now_s - self.since_s >= BIND_GRACE_S)


def update_guests(before: Mapping[str, Guest], in_force: Mapping[str, str], now_s: float) -> dict[str, Guest]:
    """Return the guests that there are; `in_force`: port that one is plugged in as -> since when it has it."""
    found = {}
    for port, since in in_force.items():
        guest = before.get(port, Guest(since, now_s))
        losses_s = tuple(at_s for at_s in guest.losses_s if at_s > now_s - MEMORY_S)
        if guest.installed_at != since:
            losses_s += (now_s,) if guest.installed_at else ()
            guest = Guest(since, now_s)
        found[port] = replace(guest, losses_s=losses_s)
    return found
