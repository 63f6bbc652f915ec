"""What an agent reports about the workloads in its host's Open vSwitch."""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkloadsReport:
    """The workloads of one chassis. SB lists those that are bound, and `HostFacts.stray_guests` those that are not."""

    plugged: int = 0
    """Live interfaces in br-int that name a port."""
    flapping: tuple[str, ...] = field(default_factory=tuple)
    """Stray guests that keep losing their port."""
    once_bound: tuple[str, ...] = field(default_factory=tuple)
    """Stray guests that have had their port since they were plugged in."""
    stopped: tuple[str, ...] = field(default_factory=tuple)
    """Ports that are still bound to an interface whose device is gone."""
    unattached: tuple[str, ...] = field(default_factory=tuple)
    """Attachments that the agent has long been unable to set up, other than because their machine is off."""
