"""An agent's report of CPU pressure on its host, and of the BFD flaps that coincided with it."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Flap:
    """A BFD session that went down and came back up, as seen from one end."""

    peer: str
    at_s: float
    """Unix time in seconds."""
    waited_ms: int
    """The longest scheduling delay of ovs-vswitchd just before the flap, rounded to a bucket."""
    stolen_ms: int = 0
    """The longest CPU steal time by the hypervisor just before the flap, rounded to a bucket."""

    @property
    def late_ms(self) -> int:
        """The longest delay that BFD may have suffered from either cause."""
        return max(self.waited_ms, self.stolen_ms)


@dataclass(frozen=True, slots=True, kw_only=True)
class CpuPressureReport:
    """The CPU pressure on a host."""

    waited_ms: int = 0
    """The longest recent scheduling delay of ovs-vswitchd, rounded to a bucket (`plan.gateways.bfd`)."""
    flaps: tuple[Flap, ...] = ()
