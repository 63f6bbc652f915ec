"""Detects guests whose port OVN does not bind to their host, or binds and releases repeatedly.

ovn-controller records on each interface when it installed the port (`ovn-installed-ts`). While two guests claim the
same port, its binding moves between their hosts twice a second. Pure; times are from any monotonic clock.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

BIND_GRACE_S = 15.0
"""How long a starting or migrating guest may be unbound."""
LOSSES, MEMORY_S = 3, 60.0
"""A port that loses its binding this often within this time is also claimed elsewhere."""
MAX_REPORTED = 30
"""The maximum number of ports that a host reports. More would have a common cause."""


@dataclass(frozen=True, slots=True)
class Guest:
    """The observed state of one guest."""

    installed_at: str
    """When its port was installed, as written by ovn-controller; "" while it is unbound."""
    since_s: float
    losses_s: tuple[float, ...] = ()
    """The recent times at which it lost its binding."""

    def is_flapping(self, now_s: float) -> bool:
        """Return whether it keeps losing its binding."""
        return len(self.losses_s) >= LOSSES and now_s - self.losses_s[-1] < BIND_GRACE_S

    def is_unstable(self, now_s: float) -> bool:
        """Return whether it is flapping, or has been unbound for too long."""
        return self.is_flapping(now_s) or (not self.installed_at and now_s - self.since_s >= BIND_GRACE_S)


def update_guests(before: Mapping[str, Guest], installed_at: Mapping[str, str], now_s: float) -> dict[str, Guest]:
    """Return the updated guests. `installed_at` maps each plugged-in port to its `ovn-installed-ts`, or ""."""
    found = {}
    for port, since in installed_at.items():
        guest = before.get(port, Guest(since, now_s))
        losses_s = tuple(at_s for at_s in guest.losses_s if at_s > now_s - MEMORY_S)
        if guest.installed_at != since:
            losses_s += (now_s,) if guest.installed_at else ()
            guest = Guest(since, now_s)
        found[port] = replace(guest, losses_s=losses_s)
    return found
