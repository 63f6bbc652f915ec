"""What an agent reports about its host's tunnels and underlay."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class TunnelsReport:
    """The tunnels of one chassis."""
