"""What runs on which host, as SB and the hosts' switches have it. Values only."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Running:
    """What runs where."""
