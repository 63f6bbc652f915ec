"""What an agent reports about CPU pressure on its host, and the BFD flaps that came with it."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Flap:
    """A BFD session that went down and came back, as one end saw it."""

    peer: str
    at_s: float
    """Unix seconds."""
    waited_ms: int
    """Longest wait of ovs-vswitchd for a processor just before; a class."""
    stolen_ms: int = 0
    """Longest time just before in which the host's own host, a hypervisor, kept a processor from it; a class."""

    @property
    def late_ms(self) -> int:
        """How late BFD may have been for either reason."""
        return max(self.waited_ms, self.stolen_ms)


@dataclass(frozen=True, slots=True, kw_only=True)
class CpuPressureReport:
    """How busy a host is."""

    waited_ms: int = 0
    """Longest wait of ovs-vswitchd for a processor lately; a class (`plan.gateways.bfd_timers`)."""
    flaps: tuple[Flap, ...] = ()
