"""The request to read OpenFlow counters on all hosts, and its results, for `ovenbird describe security-group`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from ovenbird.model.records.requests import HostRequest


@dataclass(frozen=True, slots=True, kw_only=True)
class FlowCountRequest(HostRequest):
    """A request for the counters of several sets of flows."""

    cookies: Mapping[str, tuple[int, ...]]
    """Label -> cookies of the flows to sum up."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FlowCountReport:
    """A host's results for the latest `FlowCountRequest`."""

    id: str
    counts: Mapping[str, tuple[int, ...]] = field(default_factory=dict)
    """Label -> packets and bytes. Labels without traffic are omitted."""
    trouble: str = ""
    """Why the counters could not be read."""
