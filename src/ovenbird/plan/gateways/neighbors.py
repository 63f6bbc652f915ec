"""Compares OVN's MAC bindings with the gateways' probes, and decides which to correct or refresh.

A router resolves an address once, and ovn-controller stores the result in SB (MAC_Binding, ovn-sb(5)). It is never
revalidated, so a machine whose MAC address changes is unreachable until it sends a gratuitous ARP or the binding ages
out (`MAC_BINDING_AGE_S`). Gateways probe next hops continuously, so their bindings are corrected immediately. They are
also refreshed while the next hop responds, because OVN 23.03 ages out bindings that are in use and delays packets while
it resolves them again.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

MAC_BINDING_AGE_S = 30
"""OVN 23.03 deletes a binding this long after creating it.

Newer versions count from the neighbor's last packet, which they record with a delay of up to the same time, so a
binding lasts a minute at most.
"""
REFRESH_AFTER_S = 18.0
"""A correct binding is refreshed at this age."""
BATCH_AFTER_S = 8.0
"""All bindings of at least this age are refreshed with it, to keep the number of transactions low."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MacBinding:
    """A MAC_Binding row: one neighbor of a router port."""

    uuid: str
    port: str
    address: str
    mac: str
    at_ms: int
    """When it was learned or refreshed (Unix time)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Correction:
    """A binding, and its neighbor's actual MAC address."""

    binding: MacBinding
    mac: str

    @property
    def has_changed(self) -> bool:
        """Whether the neighbor's MAC address changed."""
        return self.mac != self.binding.mac


def corrections(
    bindings: Iterable[MacBinding], seen: Mapping[str, Mapping[str, str]], now_ms: int
) -> tuple[Correction, ...]:
    """Return the bindings to write now. `seen` maps router port -> IP address -> the probed MAC address."""
    known = [
        Correction(binding=binding, mac=mac)
        for binding in bindings
        if (mac := seen.get(binding.port, {}).get(binding.address))
    ]
    ages_s = [(now_ms - each.binding.at_ms) / 1000 for each in known]
    least_s = BATCH_AFTER_S if any(age_s >= REFRESH_AFTER_S for age_s in ages_s) else float("inf")
    return tuple(each for each, age_s in zip(known, ages_s, strict=True) if each.has_changed or age_s >= least_s)
