"""Requests to look at workloads, whose results hosts send straight to the central host that asked (ADR 0072)."""

from dataclasses import dataclass
from typing import Literal, TypedDict

from ovenbird.model.records.requests import HostRequest

PATH = "/v1/inspections"
MAX_PART_BYTES = 512 * 1024
"""The data in one request to `PATH`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class InspectionRequest(HostRequest):
    """A request for the counters of ports, the logged drops of one, or its packets."""

    send_to: str
    what: str
    """An `Inspection`. A host ignores others."""
    port: str = ""
    """Empty for the counters of all ports."""
    match: str = ""
    """The port's MAC address in the log, or the filter of the capture."""
    duration_s: int = 0
    """How long to capture, or to measure rates."""
    max_bytes: int = 0


type Inspection = Literal["traffic", "drops", "capture"]


class PortCounters(TypedDict):
    """The counters of a workload's interface since its creation. The directions are the workload's."""

    sent_bytes: int
    sent_packets: int
    sent_drops: int
    received_bytes: int
    received_packets: int
    received_drops: int
