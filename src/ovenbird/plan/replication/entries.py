"""Selects the conntrack entries that gateways replicate, and converts them to and from lines. Pure.

An entry travels as a *line*: its text in a dump of Open vSwitch, without the protocol state, and with `DNAT` or `SNAT`
as its zone, because zone numbers are local to a chassis.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from functools import lru_cache
from ipaddress import ip_address

from ovenbird.plan.conntrack.entries import TCP, UDP, Entry, parse_entry
from ovenbird.plan.gateway_host.announcing.schedule import Ingress

DNAT, SNAT = 1, 2
MAX_LINE = 400
MIN_AUDIT_S = 60.0
AUDITED_PER_S = 100
_ZONE_SUFFIXES = {DNAT: "_dnat", SNAT: "_snat"}
_PROTOCOLS = {TCP: "tcp", UDP: "udp"}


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


class Selection:
    """Assigns this chassis' entries to some gateway ports."""

    def __init__(self, ports: Iterable[RouterPort], zones: Mapping[str, int], owners: Mapping[str, str]) -> None:
        """`owners` maps external addresses to their gateway ports, or to "" if a workload's own host translates them.

        An entry that translates no such address belongs to its router's only gateway port, or to none of several.
        """
        ports = tuple(ports)
        self.zones_of = {port.name: port.zones(zones) for port in ports}
        self._owners = owners
        self._shared = {port.name for port in ports if not port.is_only_port}
        self._by_zone = {
            number: (kind, port.name if port.is_only_port else "")
            for port in ports
            for kind, number in self.zones_of[port.name].items()
        }
        self._ports_in = defaultdict[int, list[str]](list)
        for name, own in self.zones_of.items():
            for number in own.values():
                self._ports_in[number].append(name)

    @property
    def zones(self) -> AbstractSet[int]:
        """The numbers of all ports' zones."""
        return self._by_zone.keys()

    def ports_in(self, zone: int) -> Sequence[str]:
        """Return the ports that use a zone."""
        return self._ports_in.get(zone, ())

    def changed_ports(self, before: Selection) -> set[str]:
        """Return the ports that are new, or whose entries `before` may have assigned differently."""
        owners = {owner for _, owner in self._owners.items() ^ before._owners.items()}
        reassigned = (owners & self._shared) | (self._shared ^ before._shared)
        return {
            name
            for name, zones in self.zones_of.items()
            if zones != before.zones_of.get(name) or name in reassigned or "" in owners
        }

    def place(self, entry: Entry) -> tuple[str, str] | None:
        """Return the port and the line of an entry, or None if it belongs to none of the ports."""
        first, reply = entry.original, entry.reply
        # A packet to its own sender is a load balancer's hairpin, in a switch that shares the router's zones.
        if entry.protocol not in _PROTOCOLS or entry.zone not in self._by_zone or first.source == first.destination:
            return None
        kind, port = self._by_zone[entry.zone]
        if first.source != reply.destination:
            port = self._owners.get(reply.destination, port)
        elif first.destination != reply.source:
            port = self._owners.get(first.destination, port)
        return (port, line_of(entry, kind)) if port in self.zones_of else None


NOTHING = Selection((), {}, {})


def line_of(entry: Entry, kind: int) -> str:
    """Return the line of a TCP or UDP entry in a zone of this kind."""
    one, other = entry.original, entry.reply
    marks = (f",mark={entry.mark}" if entry.mark else "") + (f",labels={entry.labels:#x}" if entry.labels else "")
    return (
        f"{_PROTOCOLS[entry.protocol]},"
        f"orig=(src={one.source},dst={one.destination},sport={one.source_port},dport={one.destination_port}),"
        f"reply=(src={other.source},dst={other.destination},sport={other.source_port},dport={other.destination_port}),"
        f"zone={kind}{marks}"
    )


def parse_line(line: str, zones: Mapping[int, int]) -> Entry:
    """Return the entry of a line in the zones for `DNAT` and `SNAT`. Raises ValueError if it is not a valid one."""
    entry = parse_entry(line[:MAX_LINE], zones)
    if entry is None or entry.protocol not in _PROTOCOLS or entry.mark >> 32 or entry.labels >> 128:
        raise ValueError(f"invalid conntrack entry {line[:80]!r}")
    one, other = entry.original, entry.reply
    families = set(map(_family, (one.source, one.destination, other.source, other.destination)))
    ports = (one.source_port, one.destination_port, other.source_port, other.destination_port)
    if len(families) > 1 or one.icmp or other.icmp or max(ports) > 0xFFFF:
        raise ValueError(f"invalid conntrack entry {line[:80]!r}")
    return entry


def audit_interval_s(entries: int) -> float:
    """Return the time between two comparisons with a table, such that their cost does not grow with its size."""
    return max(MIN_AUDIT_S, entries / AUDITED_PER_S)


@lru_cache(maxsize=4096)
def _family(address: str) -> int:
    if "%" in address:
        raise ValueError(f"invalid address {address!r}")
    return ip_address(address).version
