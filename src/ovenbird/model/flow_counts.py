"""Flows whose packets hosts are told to count, for `ovenbird describe security-group`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from ovenbird.model.host_requests import HostRequest

MARK = ":flow-counts"
"""No host has such a name: the other marks are by host."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FlowCountRequest(HostRequest):
    """All that are counted at the same time."""

    cookies: Mapping[str, tuple[int, ...]]
    """What is asked about -> cookies of its flows."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FlowCountReport:
    """What was counted when the whole cluster was told to count last."""

    id: str
    counts: Mapping[str, tuple[int, ...]] = field(default_factory=dict)
    """What was asked about -> packets and bytes; nothing for what had none."""
    trouble: str = ""
    """Why nothing could be counted."""
