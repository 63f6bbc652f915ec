"""Decides which conntrack entries of a port to block or unblock after its ACLs have changed (ADR 0032). Pure.

The installed flows are the only authority: a request of each connection is traced through them with
`ofproto/trace-packet-out`, which sends nothing and changes no counter.
"""

import re
from collections.abc import Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass, replace
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network

from ovenbird.plan.conntrack.entries import DCCP, ICMP, ICMP6, SCTP, TCP, UDP, UDPLITE, Ends, Entry

_LEFT_TO_OVN = frozenset((TCP, SCTP, DCCP, UDPLITE, ICMP, ICMP6))
"""Replies need acknowledgments or requests, at which OVN blocks the connection itself. UDP-Lite cannot be traced."""
_DHCP_PORTS = frozenset((67, 68, 546, 547))
"""OVN allows its own DHCP replies by their source MAC address, which conntrack does not record."""
_EXPERIMENTAL_PROTOCOL = 253
_OTHER_MAC = "02:00:00:00:00:01"
_FIRST_UNPRIVILEGED_PORT = 1024
_ACTIONS = re.compile(r"^Datapath actions: (.*)$", re.M)
_KEYS = re.compile(r"^Final flow: .*\breg14=(0x\w+).*\bmetadata=(0x\w+)", re.M)
_RESUMED = re.compile(r"^ *ct\(table=(\d+)", re.M)


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalPort:
    """A logical port that is bound to this host."""

    datapath: int
    key: int
    zone: int
    mac: str
    sources: tuple[IPv4Network | IPv6Network, ...]
    """Its own addresses, and the others that port security lets it use."""

    def has(self, address: str) -> bool:
        """Whether the address is known to be at or behind the port."""
        parsed = ip_address(address)
        return any(parsed in each for each in self.sources)


@dataclass(frozen=True, slots=True, kw_only=True)
class AclTables:
    """The OpenFlow tables in which a port's packets continue after conntrack. They differ between OVN versions."""

    outbound: int
    inbound: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Probe:
    """A request of an established connection, to be traced."""

    port: LocalPort
    protocol: int
    ends: Ends
    is_outbound: bool
    is_blocked: bool
    is_hairpin: bool
    """Whether a load balancer has returned it to its sender, which sets `flags.loopback` in reg10."""

    def arguments(self, tables: AclTables) -> tuple[str, str]:
        """Return the flow and the actions for `ofproto/trace-packet-out`."""
        port = self.port
        at = f"reg14={port.key},dl_src={port.mac}" if self.is_outbound else f"reg15={port.key},dl_src={_OTHER_MAC}"
        state = f"reg10={int(self.is_hairpin)},reg13={port.zone},ct_state=trk|est,ct_mark={int(self.is_blocked)}"
        table = tables.outbound if self.is_outbound else tables.inbound
        return f"{_packet_to(port, self.protocol, self.ends)},{at},{state}", f"resubmit(,{table})"

    def from_any_client_port(self) -> Probe:
        """Return a probe that stands for all connections that differ only in an unprivileged source port."""
        source_port = min(self.ends.source_port, _FIRST_UNPRIVILEGED_PORT)
        return replace(self, ends=replace(self.ends, source_port=source_port))

    def changes_mark(self, trace: str) -> bool:
        """Whether the trace shows that OVN would block the connection, or unblock it if it is blocked."""
        wanted = f"ct(commit,zone={self.port.zone},mark={'0' if self.is_blocked else '0x1'}/"
        return any(wanted in actions for actions in _ACTIONS.findall(trace))


def arrival_at(port_number: int, vlan: int | None = None) -> tuple[str, str]:
    """Return the flow and the actions that trace a frame from an interface, which the first logical table drops."""
    tag = f",dl_vlan={vlan}" if vlan else ""
    return f"in_port={port_number}{tag},dl_src=ff:ff:ff:ff:ff:ff", "resubmit(,0)"


def local_port(arrival: str, zone: int, addresses: Iterable[str]) -> LocalPort | None:
    """Return a port from its trace of `arrival_at`, and the `mac` and `port_security` values of its Port_Binding.

    The result is None if it has no flows or no IP address. The tunnel keys in SB are no substitute for the trace: in a
    recreated SB, they belong to other ports of the installed flows.
    """
    lines = [line.split() for line in addresses]
    sources = []
    for word in (word for line in lines for word in line[1:]):
        with suppress(ValueError):
            sources.append(ip_network(word, strict=False))
    mac = next((line[0] for line in lines if line and ":" in line[0]), "")
    if not (mac and sources and (keys := _KEYS.search(arrival))):
        return None
    return LocalPort(datapath=int(keys[2], 16), key=int(keys[1], 16), zone=zone, mac=mac, sources=tuple(sources))


def hairpin_addresses(entries: Iterable[Entry]) -> set[str]:
    """Return the addresses of the load balancers that have selected a port as the target of its own connections."""
    return {
        each.original.destination for each in entries if each.is_balanced and each.reply.source == each.original.source
    }


def probes_of(entry: Entry, port: LocalPort, hairpins: Collection[str]) -> tuple[Probe, ...]:
    """Return the probes that must all change the mark for the entry to be blocked or unblocked; none to leave it.

    Conntrack does not record whether the port sent or received the first packet. Both are tried if the addresses do
    not tell. A rule for a load balancer's target keeps an established connection open, like one for its address.
    """
    first = entry.original
    if entry.protocol in _LEFT_TO_OVN or {first.source_port, first.destination_port} <= _DHCP_PORTS:
        return ()
    sent, received = port.has(first.source), port.has(first.destination)
    return tuple(
        Probe(
            port=port,
            protocol=entry.protocol,
            ends=ends,
            is_outbound=is_outbound,
            is_blocked=entry.is_blocked,
            is_hairpin=not is_outbound and first.source in hairpins,
        )
        for is_outbound in ((sent,) if sent != received else (False, True))
        for ends in dict.fromkeys((first,) if entry.is_blocked else (first, entry.reply.reversed()))
    )


def reply_to(port: LocalPort, table: int) -> tuple[str, str]:
    """Return the flow and the actions that trace a reply, which no ACL can drop, from a table towards the port."""
    address = str(port.sources[0].network_address)
    packet = _packet_to(port, _EXPERIMENTAL_PROTOCOL, Ends(address, address))
    return f"{packet},dl_src={_OTHER_MAC},ct_state=trk|est|rpl", f"resubmit(,{table})"


def table_after_conntrack(trace: str) -> int | None:
    """Return the table in which a traced packet continues after its next pass through conntrack."""
    return int(found[1]) if (found := _RESUMED.search(trace)) else None


def is_untracked(trace: str) -> bool:
    """Whether a packet reaches the port without conntrack. An incomplete pipeline drops it, which proves nothing."""
    actions = _ACTIONS.findall(trace)
    return len(actions) == 1 and actions[0] != "drop" and not re.search(r"\b(ct|recirc)\b", actions[0])


def _packet_to(port: LocalPort, protocol: int, ends: Ends) -> str:
    """Return a packet to the port's MAC address. An outbound one then ends after the port's own ACLs."""
    family, field = ("ipv6", "ipv6") if ":" in ends.source else ("ip", "nw")
    flow = (
        f"in_port=CONTROLLER,metadata={port.datapath},dl_dst={port.mac},{family},nw_ttl=64,nw_proto={protocol},"
        f"{field}_src={ends.source},{field}_dst={ends.destination}"
    )
    return f"{flow},udp_src={ends.source_port},udp_dst={ends.destination_port}" if protocol == UDP else flow
