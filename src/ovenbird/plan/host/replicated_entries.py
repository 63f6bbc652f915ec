"""Selects the conntrack entries that gateways replicate, and decides how a standby's table must change. Pure.

An entry travels as a *line*: its text in a dump, without the protocol state, and with `DNAT` or `SNAT` as its zone,
because zone numbers are local to a chassis. Tables are compared as sets of lines, and only differences are parsed.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from functools import lru_cache
from ipaddress import ip_address

from ovenbird.plan.host.announcing import Ingress
from ovenbird.plan.host.conntrack_entries import TCP, UDP, Ends, Entry, parse_entries

DNAT, SNAT = 1, 2
MAX_LINE = 400
_ZONE_SUFFIXES = {DNAT: "_dnat", SNAT: "_snat"}
_ENDS = r"\(src=([^,\n]+),dst=([^,\n]+),sport=(\d+),dport=(\d+)\)"
_DUMPED = re.compile(
    rf"^((?:tcp|udp),orig={_ENDS},reply={_ENDS},zone=)(\d+)((?:,mark=\d+)?(?:,labels=0x[0-9a-f]+)?)(.*)", re.M
)


@dataclass(frozen=True, slots=True, kw_only=True)
class RouterPort:
    """A distributed gateway port."""

    name: str
    router_names: tuple[str, ...]
    """The UUID and the name of its datapath. Each OVN version names the router's zones after one of them."""
    ingress: Ingress
    """Only the active gateway has this flow."""
    gateways: tuple[str, ...] = ()
    """Hosts, by descending priority."""
    is_only_port: bool = True
    """Whether its router has no other gateway port."""

    def zones(self, by_name: Mapping[str, int]) -> dict[int, int]:
        """Return this chassis' zone numbers for `DNAT` and `SNAT`. Zone 0 belongs to the host."""
        names = ((kind, name + suffix) for name in self.router_names for kind, suffix in _ZONE_SUFFIXES.items())
        return {kind: by_name[name] for kind, name in names if by_name.get(name)}

    def first_standby(self, active: str, down: AbstractSet[str]) -> str:
        """Return the gateway to which OVN would fail over, or "" if there is no other."""
        others = [name for name in self.gateways if name != active]
        return next((name for name in others if name not in down), others[0] if others else "")


@dataclass(frozen=True, slots=True)
class PortEntries:
    """The TCP and UDP entries of one gateway port, as lines."""

    established: set[str] = field(default_factory=set)
    others: set[str] = field(default_factory=set)
    """Connections that are opening or closing, or that cannot be recreated."""


def entries_by_port(
    dump: str, ports: Iterable[RouterPort], zones: Mapping[str, int], owners: Mapping[str, str]
) -> dict[str, PortEntries]:
    """Return the entries of each port.

    `owners` maps external addresses to their gateway ports, or to "" if a workload's own host translates them. An entry
    that translates no such address belongs to its router's only gateway port, or to none of several.
    """
    found: dict[str, PortEntries] = {}
    by_zone: dict[str, tuple[str, str]] = {}
    for port in ports:
        found[port.name] = PortEntries()
        default = port.name if port.is_only_port else ""
        by_zone |= {str(number): (str(role), default) for role, number in port.zones(zones).items()}
    for match in _DUMPED.finditer(dump):
        head, source, target, sport, dport, responder, outside, from_port, to_port, zone, marks, state = match.groups()
        # A packet to its own sender is a load balancer's hairpin, in a switch that shares the router's zones.
        if zone not in by_zone or source == target:
            continue
        kind, default = by_zone[zone]
        owner = owners.get(outside if source != outside else target if target != responder else "", default)
        if (entries := found.get(owner)) is not None:
            # One `ct` action translates one side. The datapath changes both if two DNAT entries would collide.
            is_simple = (source, sport) == (outside, to_port) or (target, dport) == (responder, from_port)
            is_open = head[0] == "u" or "ESTABLISHED" in state
            (entries.established if is_simple and is_open else entries.others).add(head + kind + marks)
    return found


def parse_line(line: str) -> Entry:
    """Return the entry of a line, whose zone is `DNAT` or `SNAT`. Raises ValueError if it is not a valid one."""
    entry = next(parse_entries(line[:MAX_LINE], _ZONE_SUFFIXES), None)
    if entry is None or entry.protocol not in (TCP, UDP) or entry.mark >> 32 or entry.labels >> 128:
        raise ValueError(f"invalid conntrack entry {line[:80]!r}")
    both = (entry.original, entry.reply)
    families = {_family(address) for ends in both for address in (ends.source, ends.destination)}
    if len(families) > 1 or any(ends.icmp or max(ends.source_port, ends.destination_port) > 0xFFFF for ends in both):
        raise ValueError(f"invalid conntrack entry {line[:80]!r}")
    return entry


@lru_cache(maxsize=4096)
def _family(address: str) -> int:
    return ip_address(address).version


@dataclass(frozen=True, slots=True, kw_only=True)
class Changes:
    """What a standby does to its table, in this order."""

    remove: AbstractSet[str] = frozenset()
    replace: AbstractSet[str] = frozenset()
    """Entries that exist, but whose TCP windows date from when this gateway was active."""
    add: AbstractSet[str] = frozenset()


def audited_changes(
    wanted: AbstractSet[str], installed: AbstractSet[str], table: PortEntries, *, keeps_own: bool
) -> Changes:
    """Return the changes that make a standby's table equal to `wanted`. `installed` are its earlier replicas.

    With `keeps_own`, the entries of the time when it was active stay unless they conflict: the port may come right back
    from a gateway that never had them.
    """
    present = table.established | table.others
    unwanted = present - wanted
    if keeps_own and unwanted - installed:
        taken = {key for line in wanted for key in _keys(line)}
        unwanted = {line for line in unwanted if line in installed or not taken.isdisjoint(_keys(line))}
    intact = table.established & installed
    return Changes(remove=unwanted, replace=(present & wanted) - intact, add=wanted - present)


def _keys(line: str) -> tuple[tuple[int, int, Ends], ...]:
    entry = parse_line(line)
    return (entry.zone, entry.protocol, entry.original), (entry.zone, entry.protocol, entry.reply)
