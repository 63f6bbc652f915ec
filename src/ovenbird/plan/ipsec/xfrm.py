"""The kernel's IPsec policies and security associations (SAs), in the syntax of ip-xfrm(8). Pure.

The policies match Geneve from and to any address, so the kernel drops it for a peer without an SA.

Two more policies block packets. One is for the ICMP errors about tunnel packets, which would quote their decrypted
content while ovs-vswitchd restarts. The other is for Geneve that the host would route, because each new pair of
addresses would leave a placeholder SA.
"""

import re
from dataclasses import dataclass

from ovenbird.model.cluster import IpsecStage

REQID = 0x6F766E
"""Ties the policies to the SAs, and distinguishes both from those of any other IKE daemon on the host."""
_ANY = "src 0.0.0.0/0 dst 0.0.0.0/0 proto udp"
_ESP = f"tmpl proto esp reqid {REQID} mode transport"
_POLICIES = {
    "out": ("dport 6081 dir out", f"flag icmp {_ESP}"),  # encrypts the errors about Geneve from source port 6081
    "in": ("dport 6081 dir in", _ESP),
    "fwd": ("dport 6081 dir fwd", "action block"),
    "errors": ("sport 6081 dir out", "priority 1 action block flag icmp"),  # after "out": Geneve may have this port too
}
"""Name -> the rest of the selector, and the action."""
_WANTED = {IpsecStage.SENDING: frozenset(_POLICIES) - {"in"}, IpsecStage.ON: frozenset(_POLICIES)}
_SA = re.compile(rf"^src (\S+) dst (\S+)\n\tproto esp spi 0x(\w+) reqid {REQID} .*\n(?:\t.*\n)*?\taead ", re.M)
_POLICY = re.compile(r"^src 0.0.0.0/0 dst 0.0.0.0/0 proto \w+ (.port 6081) *\n\t(dir \w+) (.*\n(?:\t.*\n)*)", re.M)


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
    """Return the names of Ovenbird's policies in `ip xfrm policy list`."""
    listed = {f"{port} {direction}": rest for port, direction, rest in _POLICY.findall(listing)}
    return frozenset(
        name
        for name, (selector, action) in _POLICIES.items()
        if (f"reqid {REQID} " if _ESP in action else "action block") in listed.get(selector, "")
    )


def policy_changes(stage: IpsecStage, present: frozenset[str] = frozenset()) -> str:
    """Return the input for `ip -batch` that leaves exactly the policies of a stage."""
    wanted = _WANTED.get(stage, frozenset())
    written = wanted if wanted - present else ()
    lines = [f"xfrm policy update {_ANY} {' '.join(_POLICIES[name])}\n" for name in _POLICIES if name in written]
    lines += [f"xfrm policy delete {_ANY} {_POLICIES[name][0]}\n" for name in sorted(present - wanted)]
    return "".join(lines)


def read_errors(statistics: str) -> dict[str, int]:
    """Return the counters of /proc/net/xfrm_stat that are not zero."""
    return {name: int(count) for name, count in re.findall(r"^(Xfrm\w+)\s+([1-9]\d*)$", statistics, re.M)}
