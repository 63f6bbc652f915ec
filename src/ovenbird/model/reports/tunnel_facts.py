"""An agent's report about its host's tunnels and underlay."""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True, kw_only=True)
class TunnelFault:
    """A tunnel in use that does not return full-size probes."""

    peer: str = ""
    path_mtu: int = 0
    """The largest outer IP packet that passes in both directions, rounded down to 10 bytes; 0 when none does."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TunnelsReport:
    """The tunnels of one chassis."""

    interface: str = ""
    """The underlay interface; "" when the host's address is not on an Ethernet interface."""
    interface_mtu: int = 0
    """0 when not known."""
    answers: bool = False
    """Whether this host has returned probes for so long that a peer's loss cannot stem from a restart here."""
    unmeasured: str = ""
    """Why tunnels have not been probed for longer than the grace period."""
    faults: tuple[TunnelFault, ...] = field(default_factory=tuple)
    """Limited to a fixed number of faults."""
