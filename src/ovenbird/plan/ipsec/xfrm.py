"""The kernel's IPsec policies and security associations (SAs), in the syntax of ip-xfrm(8). Pure.

The policies match Geneve from and to any address, so the kernel drops it for a peer without an SA.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from ovenbird.model.cluster import IpsecStage

REQID = 0x6F766E
"""Ties the policies to the SAs, and distinguishes both from those of any other IKE daemon on the host."""
_SELECTOR = "src 0.0.0.0/0 dst 0.0.0.0/0 proto udp dport 6081"
_DIRECTIONS = {IpsecStage.SENDING: frozenset({"out"}), IpsecStage.ON: frozenset({"out", "in"})}
_SA = re.compile(rf"^src (\S+) dst (\S+)\n\tproto esp spi 0x(\w+) reqid {REQID} .*\n(?:\t.*\n)*?\taead ", re.M)
_POLICY = re.compile(r"^src 0.0.0.0/0 dst 0.0.0.0/0 proto \w+ dport 6081 *\n\tdir (\w+) .*\n((?:\t.*\n)*)", re.M)


@dataclass(frozen=True, slots=True, order=True)
class KernelSa:
    """The key for one direction between two hosts."""

    source: str
    destination: str
    spi: int

    @property
    def deletion(self) -> str:
        """The line for `ip -batch` that deletes it."""
        return f"xfrm state delete src {self.source} dst {self.destination} proto esp spi {self.spi:#x}\n"


def read_sas(listing: str) -> frozenset[KernelSa]:
    """Return Ovenbird's SAs in `ip xfrm state list`, without the placeholders that have no key yet."""
    return frozenset(KernelSa(source, destination, int(spi, 16)) for source, destination, spi in _SA.findall(listing))


def read_policies(listing: str) -> frozenset[str]:
    """Return the directions for which `ip xfrm policy list` has Ovenbird's policy."""
    return frozenset(direction for direction, template in _POLICY.findall(listing) if f"reqid {REQID} " in template)


def policy_changes(stage: IpsecStage, present: frozenset[str] = frozenset()) -> str:
    """Return the input for `ip -batch` that leaves exactly the policies of a stage."""
    wanted = _DIRECTIONS.get(stage, frozenset())
    template = f"tmpl proto esp reqid {REQID} mode transport"
    lines = [f"xfrm policy update {_SELECTOR} dir {direction} {template}\n" for direction in sorted(wanted - present)]
    lines += [f"xfrm policy delete {_SELECTOR} dir {direction}\n" for direction in sorted(present - wanted)]
    return "".join(lines)
