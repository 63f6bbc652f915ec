"""Conntrack entries, and their text as `ovs-appctl dpctl/dump-conntrack` prints it. Pure."""

import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from enum import Enum

ICMP, TCP, UDP, ICMP6 = 1, 6, 17, 58
DCCP, SCTP, UDPLITE = 33, 132, 136
_NUMBERS = {"icmp": ICMP, "igmp": 2, "tcp": TCP, "udp": UDP, "dccp": DCCP, "icmpv6": ICMP6, "sctp": SCTP}
_NUMBERS |= {"udplite": UDPLITE}
BLOCKED, BALANCED = 1, 2
"""OVN's bits `ct_mark.blocked` and `ct_mark.natted`. They are in `ct_label` while a chassis is older than 22.06."""
_INT = r"(\d{1,10})\b"
_TUPLE = rf"\(src=([^,]+),dst=([^,]+),(?:sport={_INT},dport={_INT}|id={_INT},type={_INT},code={_INT})\)"
_PROTOCOL = "|".join([*_NUMBERS, r"\d{1,3}"])
_ENTRY = re.compile(
    rf"^({_PROTOCOL}),orig={_TUPLE},reply={_TUPLE},zone={_INT}(?:,mark={_INT})?(?:,labels=(0x[0-9a-f]+))?"
    r"(?:,protoinfo=\(state=(\w+))?",
    re.M,
)
_ZONE_PREFIX = "ct-zone-"


class Phase(Enum):
    """How far a TCP connection is. Entries of other protocols always count as established."""

    OPENING = "opening"
    ESTABLISHED = "established"
    CLOSING = "closing"


_PHASES = {None: Phase.ESTABLISHED, "ESTABLISHED": Phase.ESTABLISHED, "SYN_SENT": Phase.OPENING}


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
    phase: Phase = field(default=Phase.ESTABLISHED, compare=False)

    @property
    def source_port_shift(self) -> int:
        """By how much the source port was changed along with the destination, to avoid a collision."""
        before, after = self.original, self.reply
        is_dnat = (before.destination, before.destination_port) != (after.source, after.source_port)
        return after.destination_port - before.source_port if is_dnat and before.source == after.destination else 0


def parse_entries(dump: str, zones: Collection[int]) -> Iterator[Entry]:
    """Yield the entries of some zones. Zone 0, which the host's own firewall uses, is never included."""
    return (_entry(found, int(found[16])) for found in _ENTRY.finditer(dump) if int(found[16]) in zones)


def parse_entry(text: str, zones: Mapping[int, int]) -> Entry | None:
    """Return the entry of one line, with its zone replaced. None if it is invalid or of another zone."""
    found = _ENTRY.match(text)
    return _entry(found, zones[int(found[16])]) if found and int(found[16]) in zones else None


def _entry(found: re.Match[str], zone: int) -> Entry:
    fields = found.groups()
    mark, labels = int(fields[16] or 0), int(fields[17] or "0", 16)
    return Entry(
        zone=zone,
        protocol=_NUMBERS.get(fields[0]) or int(fields[0]),
        original=_ends(*fields[1:8]),
        reply=_ends(*fields[8:15]),
        is_blocked=bool((mark | labels) & BLOCKED),
        is_balanced=bool((mark | labels) & BALANCED),
        mark=mark,
        labels=labels,
        phase=_PHASES.get(fields[18], Phase.CLOSING),
    )


def _ends(source: str, destination: str, *numbers: str | None) -> Ends:
    if numbers[0] is not None:
        return Ends(source, destination, int(numbers[0]), int(numbers[1] or 0))
    identifier, kind, code = (int(each or 0) for each in numbers[2:])
    return Ends(source, destination, icmp=(identifier, kind, code))


def zones_by_name(bridge_ids: Mapping[str, str]) -> dict[str, int]:
    """Return the zones that ovn-controller has recorded in the `external_ids` of br-int."""
    return {
        key.removeprefix(_ZONE_PREFIX): int(value)
        for key, value in bridge_ids.items()
        if key.startswith(_ZONE_PREFIX) and value.isdigit()
    }
