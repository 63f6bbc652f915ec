"""An agent's report about the workloads in its host's Open vSwitch."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkloadsReport:
    """The workloads of one chassis. SB lists those that are bound, and `HostFacts.stray_guests` those that are not."""

    plugged: int = 0
    """The number of live interfaces in br-int that name a logical port."""
    flapping: tuple[str, ...] = field(default_factory=tuple)
    """Ports in `stray_guests` that keep losing their binding."""
    once_bound: tuple[str, ...] = field(default_factory=tuple)
    """Ports in `stray_guests` that have been bound at some time since the guest was plugged in."""
    stopped: tuple[str, ...] = field(default_factory=tuple)
    """Ports that are still bound to an interface whose device is gone."""
    unattached: tuple[str, ...] = field(default_factory=tuple)
    """Attachments that the agent has failed to set up for a long time, unless the cause is a stopped machine."""
    kept: tuple[str, ...] = field(default_factory=tuple)
    """Attachments that the agent keeps plugged in although the databases were recreated without them."""
    not_copied: Mapping[str, str] = field(default_factory=dict)
    """Port that migrates here, or recently did -> why its connections were not copied."""
