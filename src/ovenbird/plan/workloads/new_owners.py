"""Decides which gratuitous ARP requests tell workloads the new owner of an IPv4 address. Pure.

A workload keeps an ARP entry for up to a minute after the address has gone to another port or to a load balancer.
An IPv6 address is derived from its MAC address, so it has no such problem.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Any

from ovenbird.plan.objects.rows import BALANCERS, OWNER

Binding = Mapping[str, Any]
"""A Port_Binding row."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Ownership:
    """An address that a workload on this host has, or must know."""

    port: str
    mac: str
    address: str
    is_own: bool
    """Whether it is sent from that port to its network. Otherwise it is sent to that port."""


def ownerships(bindings: Collection[Binding]) -> set[Ownership]:
    """Return the addresses of the declared ports that are up, and for each, those of its network's load balancers."""
    balancers = defaultdict[str, list[tuple[str, str]]](list)
    for row in bindings:
        balancers[row["datapath"]] += _pairs(row["external_ids"].get(BALANCERS, ""))

    found = set()
    for row in bindings:
        if row["up"] and row["external_ids"].get(OWNER, "").startswith("Port/"):
            own = [pair for addresses in row["mac"] for pair in _pairs(addresses)]
            for pairs, is_own in ((own, True), (balancers[row["datapath"]], False)):
                port = row["logical_port"]
                found |= {Ownership(port=port, mac=mac, address=address, is_own=is_own) for mac, address in pairs}
    return found


def _pairs(text: str) -> list[tuple[str, str]]:
    """Return each IPv4 address of "MAC ADDRESS..." with the MAC address."""
    words = text.split()
    return [(words[0], address) for address in words[1:] if ":" not in address]
