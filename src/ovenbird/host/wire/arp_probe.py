"""Probes upstream next hops with ARP requests or IPv6 neighbor solicitations.

Probes are sent from a provider bridge's internal port, so they take the same path as a router's packets. An ARP probe
has the sender address 0.0.0.0 (RFC 5227 section 2.1.1), so no ARP cache learns from it. A neighbor solicitation uses
the bridge's link-local address, because the reply to one without a source would be multicast to all nodes (RFC 4861
section 7.2.4). Both are unicast while the next hop responds, and broadcast or multicast otherwise. Probes never use a
router's address, and each call sends at most one probe per target.

The same socket type, bound to an uplink where it sees frames before Open vSwitch does, receives the replies to requests
sent from a router's address (`host/gateways/announcing/confirmation.py`), and probes for address conflicts
(`host/gateways/announcing/address_conflicts.py`).
"""

import socket
import struct
from collections.abc import Collection
from dataclasses import dataclass

from ovenbird.host.wire.icmpv6 import ICMPV6, NEIGHBOR_ADVERTISEMENT, parse_advertisement, solicitation
from ovenbird.host.wire.ip_packet import ETH_P_IPV6
from ovenbird.host.wire.packet_socket import (
    ACCEPT,
    BYTE,
    DROP,
    ETH_P_8021Q,
    HALF,
    IF,
    IF_BIT,
    MIN_FRAME_BYTES,
    WORD,
    Instruction,
    Link,
    PacketSocket,
    attach_filter,
    only_if,
)
from ovenbird.plan.gateway_host.announcing.address_conflicts import UNSPECIFIED

ETH_P_ARP = 0x0806
BROADCAST = b"\xff" * 6
_REQUEST, _REPLY = 1, 2
_UNICAST = ((BYTE, 0, 0, 0), (IF_BIT, 0, 1, 1), DROP)


@dataclass(frozen=True, slots=True)
class Target:
    """A next hop: its IPv4 or IPv6 address, and the VLAN of its network (0 if untagged)."""

    address: str
    vlan: int = 0

    @property
    def is_ipv6(self) -> bool:
        """Whether it is probed with neighbor discovery."""
        return ":" in self.address


def request(target: Target, source: bytes, destination: bytes = BROADCAST, sender: str = UNSPECIFIED) -> bytes:
    """Build the frame of a probe (RFC 826, RFC 4861; IEEE 802.1Q for the tag)."""
    tag = struct.pack("!HH", ETH_P_8021Q, target.vlan) if target.vlan else b""
    if target.is_ipv6:
        return solicitation(source, target.address, destination if destination != BROADCAST else None, tag)
    head = destination + source + tag + struct.pack("!H", ETH_P_ARP)
    body = struct.pack("!HHBBH", 1, 0x0800, 6, 4, _REQUEST) + source + socket.inet_aton(sender) + bytes(6)
    return (head + body + socket.inet_aton(target.address)).ljust(MIN_FRAME_BYTES, b"\0")


@dataclass(frozen=True, slots=True)
class Reply:
    """An ARP reply, or a neighbor advertisement."""

    destination: bytes
    """The destination MAC address."""
    responder: Target
    mac: bytes
    """The responder's MAC address."""
    ago_s: float = 0.0
    """How long ago the kernel received it. This process may have been busy since."""
    requester: str = UNSPECIFIED
    """The sender address of the ARP request that it answers."""


def reply(frame: bytes, vlan: int = 0, ago_s: float = 0.0) -> Reply | None:
    """Parse an untagged frame as an ARP reply or neighbor advertisement; return None if it is neither."""
    if (advertisement := parse_advertisement(frame)) is not None:
        return Reply(frame[:6], Target(advertisement[0], vlan), advertisement[1], ago_s)
    if len(frame) < 42 or frame[12:22] != struct.pack("!HHHBBH", ETH_P_ARP, 1, 0x0800, 6, 4, _REPLY):
        return None
    return Reply(
        frame[:6], Target(socket.inet_ntoa(frame[28:32]), vlan), frame[22:28], ago_s, socket.inet_ntoa(frame[38:42])
    )


def filter_replies_to(own: bytes, *, ipv6: bool) -> list[Instruction]:
    """Return a filter for ARP replies, and optionally neighbor advertisements, sent to this MAC address."""
    to_own = (*only_if(WORD, 0, int.from_bytes(own[:4])), *only_if(HALF, 4, int.from_bytes(own[4:])))
    return [*to_own, *_filter_replies(ipv6=ipv6)]


def _filter_replies(*, ipv6: bool) -> list[Instruction]:
    is_icmpv6 = (*only_if(HALF, 12, ETH_P_IPV6), *only_if(BYTE, 20, ICMPV6))
    advertisements = (*is_icmpv6, *only_if(BYTE, 54, NEIGHBOR_ADVERTISEMENT))
    return [
        (HALF, 0, 0, 12),
        (IF, 0, 4, ETH_P_ARP),
        *only_if(HALF, 20, _REPLY),
        ACCEPT,
        *([*advertisements, ACCEPT] if ipv6 else [DROP]),
    ]


def filter_replies_from(addresses: Collection[str]) -> list[Instruction]:
    """Return a filter for unicast ARP replies from these addresses. A broadcast is not a reply to a request."""
    return [
        *_UNICAST,
        *only_if(HALF, 12, ETH_P_ARP),
        *only_if(HALF, 20, _REPLY),
        (WORD, 0, 0, 28),
        *(each for one in sorted(addresses) for each in ((IF, 0, 1, int.from_bytes(socket.inet_aton(one))), ACCEPT)),
        DROP,
    ]


class _ReplySocket(PacketSocket):
    def replies(self) -> list[Reply]:
        """Return up to `MAX_FRAMES` replies received since the last call, for any destination."""
        return [one for received in self.frames() if (one := reply(*received)) is not None]


class AllReplies(_ReplySocket):
    """Receives the unicast ARP replies and neighbor advertisements on an uplink, which are meant for routers."""

    def __init__(self, uplink: Link) -> None:
        super().__init__(uplink, lambda _: [*_UNICAST, *_filter_replies(ipv6=True)])


class ArpSocket(_ReplySocket):
    """Sends probes on one interface and receives the replies. Raises `OSError` if the interface is missing or down."""

    def __init__(self, interface: Link, *, ipv6: bool = False, of: Collection[str] = ()) -> None:
        """Open the socket.

        With `ipv6`, it also receives neighbor advertisements. With `of`, it receives the replies from those addresses
        to any host, instead of the replies to this host.
        """
        self.ipv6 = ipv6
        self.of = frozenset(of)
        super().__init__(interface, lambda own: filter_replies_from(of) if of else filter_replies_to(own, ipv6=ipv6))

    def send(self, target: Target, destination: bytes = BROADCAST, *, sender: str = UNSPECIFIED) -> None:
        """Send one probe."""
        self._socket.send(request(target, self.own, destination, sender))

    def answers(self) -> list[tuple[Target, bytes]]:
        """Return the targets that replied to this host since the last call, each with its MAC address."""
        return [(one.responder, one.mac) for one in self.replies() if one.destination == self.own]

    def add_source(self, address: str) -> None:
        """Also receive the replies from this address to other hosts."""
        if address not in self.of:
            self.of |= {address}
            for one in self._sockets.values():
                attach_filter(one, filter_replies_from(self.of))
