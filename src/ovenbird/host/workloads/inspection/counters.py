"""Reads the counters of the workloads' interfaces from the kernel, only when somebody asks for them."""

from collections.abc import Callable, Mapping
from pathlib import Path

from ovenbird.model.records.inspections import PortCounters

type Interfaces = Callable[[], Mapping[str, str]]
"""Returns the interface of each workload of this host by its port."""

_DEVICES = Path("/proc/net/dev")


def port_counters(interfaces: Mapping[str, str]) -> dict[str, PortCounters]:
    """Return the counters of each port, given its interface. What the host's end receives, the workload has sent."""
    lines = (line.partition(":") for line in _DEVICES.read_text(errors="replace").splitlines()[2:])
    by_name = {name.strip(): numbers for name, _, numbers in lines}
    found = {port: list(map(int, by_name[name].split())) for port, name in interfaces.items() if name in by_name}
    return {
        port: {
            "sent_bytes": numbers[0],
            "sent_packets": numbers[1],
            "sent_drops": numbers[3],
            "received_bytes": numbers[8],
            "received_packets": numbers[9],
            "received_drops": numbers[11],
        }
        for port, numbers in found.items()
    }
