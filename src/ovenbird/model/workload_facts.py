"""What an agent reports about the workloads in its host's Open vSwitch."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkloadsReport:
    """The workloads of one chassis."""
