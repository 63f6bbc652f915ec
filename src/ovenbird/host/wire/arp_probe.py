"""Probes of upstream next hops, by ARP or, for IPv6, by neighbor solicitations.

They are sent from a provider bridge's own port: the way that a router's packets take.

An ARP probe has the sender address 0.0.0.0 (RFC 5227 section 2.1.1), so nobody's ARP cache learns from it. A neighbor
solicitation without an address of its own would be answered to all nodes (RFC 4861 section 7.2.4), so it has the
bridge's link-local one. Both go to the next hop's hardware address while that answers, so that they disturb nobody
else, and to everybody once it does not.
Must never send an address of ours, nor more than one probe per call and target.

The same kind of socket, listening to an uplink *before* Open vSwitch takes its frames, hears answers to questions that
were asked in a router's name (`host/gateway/next_hop_confirmation.py`), and probes for address conflicts
(`host/gateway/address_probing.py`).
"""

from __future__ import annotations

import socket
import struct
import time
from collections.abc import Collection
from dataclasses import dataclass

from ovenbird.host.wire.frame_filter import (
    ACCEPT,
    BYTE,
    DROP,
    HALF,
    IF,
    IF_BIT,
    WORD,
    Instruction,
    attach_filter,
    only_if,
)
from ovenbird.host.wire.icmpv6 import ICMPV6, NEIGHBOR_ADVERTISEMENT, parse_advertisement, solicitation
from ovenbird.host.wire.ip_packet import ETH_P_IPV6
from ovenbird.plan.host.address_watch import UNSPECIFIED

ETH_P_ALL = 0x0003
ETH_P_ARP = 0x0806
ETH_P_8021Q = 0x8100
BROADCAST = b"\xff" * 6
_REQUEST, _REPLY = 1, 2
_SOL_PACKET = 263
_PACKET_AUXDATA = 8
_PACKET_IGNORE_OUTGOING = 23
_SO_TIMESTAMPNS = 35
_TIMESTAMP = struct.Struct("@qq")
_TP_STATUS_VLAN_VALID = 0x10
_AUXDATA = struct.Struct("=IIIHHHH")
_MAX_FRAME_BYTES = 2048
_ANCILLARY = socket.CMSG_SPACE(_AUXDATA.size) + socket.CMSG_SPACE(_TIMESTAMP.size)
_MIN_FRAME = 60
MAX_FRAMES = 512
"""Frames read at a time: more than a socket keeps, so an answer that has come is among them, and a flood has an end."""


@dataclass(frozen=True, slots=True)
class Target:
    """A next hop: its IPv4 or IPv6 address, and the VLAN of the network that it is in (0: untagged)."""

    address: str
    vlan: int = 0

    @property
    def is_ipv6(self) -> bool:
        """Whether it is asked by neighbor discovery."""
        return ":" in self.address


def request(target: Target, source: bytes, destination: bytes = BROADCAST, sender: str = UNSPECIFIED) -> bytes:
    """Return the frame of a probe (RFC 826, RFC 4861; IEEE 802.1Q for the tag)."""
    tag = struct.pack("!HH", ETH_P_8021Q, target.vlan) if target.vlan else b""
    if target.is_ipv6:
        return solicitation(source, target.address, destination if destination != BROADCAST else None, tag)
    head = destination + source + tag + struct.pack("!H", ETH_P_ARP)
    body = struct.pack("!HHBBH", 1, 0x0800, 6, 4, _REQUEST) + source + socket.inet_aton(sender) + bytes(6)
    return (head + body + socket.inet_aton(target.address)).ljust(_MIN_FRAME, b"\0")


@dataclass(frozen=True, slots=True)
class Reply:
    """An ARP reply, or a neighbor advertisement."""

    destination: bytes
    """Hardware address that it was sent to."""
    responder: Target
    mac: bytes
    """Hardware address of who answers."""
    ago_s: float = 0.0
    """How long ago the kernel got it: this process may have been busy with something else."""
    requester: str = UNSPECIFIED
    """Sender address of the ARP request that it answers."""


def reply(frame: bytes, vlan: int = 0, ago_s: float = 0.0) -> Reply | None:
    """Return the ARP reply or neighbor advertisement in an untagged frame; None for what is none."""
    if (told := parse_advertisement(frame)) is not None:
        return Reply(frame[:6], Target(told[0], vlan), told[1], ago_s)
    if len(frame) < 42 or frame[12:22] != struct.pack("!HHHBBH", ETH_P_ARP, 1, 0x0800, 6, 4, _REPLY):
        return None
    return Reply(
        frame[:6], Target(socket.inet_ntoa(frame[28:32]), vlan), frame[22:28], ago_s, socket.inet_ntoa(frame[38:42])
    )


def filter_replies_to(own: bytes, *, ipv6: bool) -> list[Instruction]:
    """Return the filter that takes what answers this hardware address: ARP replies, and neighbor advertisements."""
    is_icmpv6 = (*only_if(HALF, 12, ETH_P_IPV6), *only_if(BYTE, 20, ICMPV6))
    advertisements = (*is_icmpv6, *only_if(BYTE, 54, NEIGHBOR_ADVERTISEMENT))
    return [
        *only_if(WORD, 0, int.from_bytes(own[:4])),
        *only_if(HALF, 4, int.from_bytes(own[4:])),
        (HALF, 0, 0, 12),
        (IF, 0, 4, ETH_P_ARP),
        *only_if(HALF, 20, _REPLY),
        ACCEPT,
        *([*advertisements, ACCEPT] if ipv6 else [DROP]),
    ]


def filter_replies_from(addresses: Collection[str]) -> list[Instruction]:
    """Return the filter that takes ARP replies of these addresses, to whomever; what is told to all answers nobody."""
    return [
        (BYTE, 0, 0, 0),
        (IF_BIT, 0, 1, 1),
        DROP,
        *only_if(HALF, 12, ETH_P_ARP),
        *only_if(HALF, 20, _REPLY),
        (WORD, 0, 0, 28),
        *(each for one in sorted(addresses) for each in ((IF, 0, 1, int.from_bytes(socket.inet_aton(one))), ACCEPT)),
        DROP,
    ]


class ArpSocket:
    """Sends probes on one interface and hears the answers. Raises `OSError` when the interface is not there or down."""

    def __init__(self, interface: str, *, ipv6: bool = False, of: Collection[str] = ()) -> None:
        """`ipv6`: hear neighbor advertisements as well. `of`: hear what these addresses answer others, not this host.

        It is a socket of all protocols (packet(7)). One of a single protocol sees frames only after Open vSwitch has
        taken those of its ports, and after the kernel has cleared the tag of a VLAN that it has no interface for.
        """
        self.ipv6 = ipv6
        self.of = frozenset(of)
        self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, 0)
        try:
            self._socket.bind((interface, 0))  # hears nothing yet
            self.own: bytes = self._socket.getsockname()[4]
            attach_filter(self._socket, filter_replies_from(self.of) if of else filter_replies_to(self.own, ipv6=ipv6))
            self._socket.setsockopt(_SOL_PACKET, _PACKET_AUXDATA, 1)
            self._socket.setsockopt(socket.SOL_SOCKET, _SO_TIMESTAMPNS, 1)
            self._socket.setsockopt(_SOL_PACKET, _PACKET_IGNORE_OUTGOING, 1)
            self._socket.bind((interface, ETH_P_ALL))
        except OSError:
            self._socket.close()
            raise

    def fileno(self) -> int:
        """Return the descriptor, to wait for answers on."""
        return self._socket.fileno()

    def close(self) -> None:
        """Close it."""
        self._socket.close()

    def send(self, target: Target, destination: bytes = BROADCAST, *, sender: str = UNSPECIFIED) -> None:
        """Send one probe."""
        self._socket.send(request(target, self.own, destination, sender))

    def answers(self) -> list[tuple[Target, bytes]]:
        """Return who has answered us since the last call, and with which hardware address."""
        return [(one.responder, one.mac) for one in self.replies() if one.destination == self.own]

    def add_source(self, address: str) -> None:
        """Hear what this address answers others, too."""
        if address not in self.of:
            self.of |= {address}
            attach_filter(self._socket, filter_replies_from(self.of))

    def replies(self) -> list[Reply]:
        """Return the replies that have come since the last call, whoever they are for; `MOST_FRAMES` at most."""
        found: list[Reply] = []
        for _ in range(MAX_FRAMES):
            try:
                frame, ancillary, _, _ = self._socket.recvmsg(_MAX_FRAME_BYTES, _ANCILLARY)
            except BlockingIOError:
                break
            if (one := reply(frame, _vlan(ancillary), _ago_s(ancillary))) is not None:
                found.append(one)
        return found


def _vlan(ancillary: list[tuple[int, int, bytes]]) -> int:
    """Return the VLAN that the kernel took off the frame (packet(7), PACKET_AUXDATA)."""
    for level, kind, data in ancillary:
        if (level, kind) == (_SOL_PACKET, _PACKET_AUXDATA) and len(data) >= _AUXDATA.size:
            status, _, _, _, _, tci, _ = _AUXDATA.unpack(data[: _AUXDATA.size])
            return int(tci & 0xFFF) if status & _TP_STATUS_VLAN_VALID else 0
    return 0


def _ago_s(ancillary: list[tuple[int, int, bytes]]) -> float:
    """Return how long ago the kernel got the frame (socket(7), SO_TIMESTAMPNS); 0 if it does not say."""
    for level, kind, data in ancillary:
        if (level, kind) == (socket.SOL_SOCKET, _SO_TIMESTAMPNS) and len(data) >= _TIMESTAMP.size:
            seconds, nanoseconds = _TIMESTAMP.unpack(data[: _TIMESTAMP.size])
            return max(0.0, time.time() - float(seconds) - float(nanoseconds) / 1e9)
    return 0.0
