"""What OVN remembers of machines outside, compared with what gateways see: which of it must be corrected, or kept.

A router asks once for the hardware address behind an address, and ovn-controller keeps the answer in SB (MAC_Binding,
ovn-sb(5)). Nobody asks again: a machine that is replaced behind its address stays cut off until it speaks by a
gratuitous ARP, or the answer is forgotten (FORGOTTEN_AFTER_S). Next hops, which gateways ask all the time, are put
right at once, and never forgotten while they answer: OVN 23.03 forgets also what is in use, and holds packets up
meanwhile.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

MAC_BINDING_AGE_S = 30
"""OVN 23.03 forgets an answer so long after it was given, newer ones after the machine was last heard, which they note
with a delay of up to as long again: a minute at most."""
REFRESH_AFTER_S = 18.0
"""An answer of that age that is still right is renewed."""
BATCH_AFTER_S = 8.0
"""And with it all of that age: few transactions, each with many."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MacBinding:
    """What OVN remembers of one neighbor of a router's port."""

    uuid: str
    port: str
    address: str
    mac: str
    at_ms: int
    """When it was learnt or renewed; unix time."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Correction:
    """A binding with the hardware address that its neighbor has."""

    binding: MacBinding
    mac: str

    @property
    def has_changed(self) -> bool:
        """Whether another machine is there."""
        return self.mac != self.binding.mac


def corrections(
    bindings: Iterable[MacBinding], seen: Mapping[str, Mapping[str, str]], now_ms: int
) -> tuple[Correction, ...]:
    """Return what is to be written now. `seen`: router's port -> address -> hardware address, by its gateway."""
    known = [
        Correction(binding=binding, mac=mac)
        for binding in bindings
        if (mac := seen.get(binding.port, {}).get(binding.address))
    ]
    ages_s = [(now_ms - each.binding.at_ms) / 1000 for each in known]
    least_s = BATCH_AFTER_S if any(age_s >= REFRESH_AFTER_S for age_s in ages_s) else float("inf")
    return tuple(each for each, age_s in zip(known, ages_s, strict=True) if each.has_changed or age_s >= least_s)
