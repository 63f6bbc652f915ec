"""Parses the conntrack table, as `ovs-appctl dpctl/dump-conntrack` prints it for both datapaths. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field

ICMP, TCP, UDP, ICMP6 = 1, 6, 17, 58
DCCP, SCTP, UDPLITE = 33, 132, 136
_NUMBERS = {"icmp": ICMP, "igmp": 2, "tcp": TCP, "udp": UDP, "dccp": DCCP, "icmpv6": ICMP6, "sctp": SCTP}
_NUMBERS |= {"udplite": UDPLITE}
_BLOCKED, _BALANCED = 1, 2
"""OVN's bits `ct_mark.blocked` and `ct_mark.natted`. They are in `ct_label` while a chassis is older than 22.06."""
_INT = r"(\d{1,10})\b"
_TUPLE = rf"\(src=([^,]+),dst=([^,]+),(?:sport={_INT},dport={_INT}|id={_INT},type={_INT},code={_INT})\)"
_PROTOCOL = "|".join([*_NUMBERS, r"\d{1,3}"])
_ENTRY = re.compile(
    rf"^({_PROTOCOL}),orig={_TUPLE},reply={_TUPLE},zone={_INT}(?:,mark={_INT})?(?:,labels=(0x[0-9a-f]+))?", re.M
)
_ZONE_PREFIX = "ct-zone-"


@dataclass(frozen=True, slots=True)
class Ends:
    """The addresses and ports of one direction of a connection."""

    source: str
    destination: str
    source_port: int = 0
    destination_port: int = 0
    icmp: tuple[int, int, int] | None = None
    """Identifier, type and code."""

    def reversed(self) -> Ends:
        """Return the addresses and ports of the opposite direction."""
        return Ends(self.destination, self.source, self.destination_port, self.source_port)


@dataclass(frozen=True, slots=True, kw_only=True)
class Entry:
    """One tracked connection."""

    zone: int
    protocol: int
    original: Ends
    reply: Ends
    is_blocked: bool = False
    """Whether OVN drops its replies, because an ACL has dropped one of its requests."""
    is_balanced: bool = False
    """Whether a load balancer has translated its destination."""
    mark: int = field(default=0, compare=False)
    labels: int = field(default=0, compare=False)


def parse_entries(dump: str, zones: Collection[int]) -> Iterator[Entry]:
    """Yield the entries of some zones. Zone 0, which the host's own firewall uses, is never included."""
    for found in _ENTRY.finditer(dump):
        if int(found[16]) in zones:
            fields = found.groups()
            mark, labels = int(fields[16] or 0), int(fields[17] or "0", 16)
            yield Entry(
                zone=int(fields[15]),
                protocol=_NUMBERS.get(fields[0]) or int(fields[0]),
                original=_ends(*fields[1:8]),
                reply=_ends(*fields[8:15]),
                is_blocked=bool((mark | labels) & _BLOCKED),
                is_balanced=bool((mark | labels) & _BALANCED),
                mark=mark,
                labels=labels,
            )


def _ends(source: str, destination: str, *numbers: str | None) -> Ends:
    source_port, destination_port, identifier, kind, code = (int(each or 0) for each in numbers)
    icmp = (identifier, kind, code) if numbers[0] is None else None
    return Ends(source, destination, source_port, destination_port, icmp)


def zones_by_name(bridge_ids: Mapping[str, str]) -> dict[str, int]:
    """Return the zones that ovn-controller has recorded in the `external_ids` of br-int."""
    return {
        key.removeprefix(_ZONE_PREFIX): int(value)
        for key, value in bridge_ids.items()
        if key.startswith(_ZONE_PREFIX) and value.isdigit()
    }
