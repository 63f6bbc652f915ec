"""Sends packets from the network namespaces of a lab, and sees in which of them they arrive.

The kernels of the namespaces resolve neighbors and reply. Each packet carries a token that survives NAT: in the
sequence number of a TCP SYN, in the ID of a DNS query, otherwise in the payload.
"""

import contextlib
import itertools
import os
import selectors
import socket
import struct
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from ipaddress import ip_address
from pathlib import Path

from tests.lab.differential.reference import Packet
from tests.lab.differential.sites import SERVICE_PORTS, SPOOFED

QUIET_S = 0.15
"""A round ends when nothing has arrived for this long."""
ROUND_S = 5.0
BURST = 25
"""More packets at once could overflow the socket buffers of the userspace datapath."""
_ETH_P_ALL, _SO_RCVBUFFORCE = 3, 33
_REQUEST, _REPLY = b"ask?", b"ans!"
_NUMBERS = {"tcp": socket.IPPROTO_TCP, "udp": socket.IPPROTO_UDP, "icmp": socket.IPPROTO_ICMP}
_SYN, _RST, _ACK = 2, 4, 16
_tokens, _clients = itertools.count(), itertools.count()


@dataclass(slots=True)
class Seen:
    """What happened to one packet."""

    packet: Packet
    client_port: int
    arrivals: set[tuple[str, str, str, int]] = field(default_factory=set)
    """Receiver, source, destination and destination port."""
    is_answered: bool = False


@contextlib.contextmanager
def entered(namespace: Path) -> Iterator[None]:
    """Move this thread into a network namespace."""
    with Path("/proc/thread-self/ns/net").open("rb") as home, namespace.open("rb") as there:
        os.setns(there, os.CLONE_NEWNET)
        try:
            yield
        finally:
            os.setns(home, os.CLONE_NEWNET)


class Wire:
    """The sockets in all namespaces."""

    def __init__(self) -> None:
        self.namespaces: dict[str, Path] = {}
        self.servers: list[socket.socket] = []
        self._sockets = contextlib.ExitStack()
        self._selector = selectors.DefaultSelector()
        self._senders: dict[tuple[str, str, str], socket.socket] = {}
        self._sent: dict[int, Seen] = {}

    def close(self) -> None:
        self._selector.close()
        self._sockets.close()

    def add(self, name: str, namespace: Path, *, is_serving: bool) -> None:
        """Watch a namespace. If it is serving, it accepts TCP connections and answers UDP datagrams."""
        self.namespaces[name] = namespace
        with entered(namespace):
            capture = self._open(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(_ETH_P_ALL))
            capture.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, 1 << 22)
            self._selector.register(capture, selectors.EVENT_READ, name)
            for port in SERVICE_PORTS if is_serving else ():
                listener = self._open(socket.AF_INET6, socket.SOCK_STREAM)
                server = self._open(socket.AF_INET6, socket.SOCK_DGRAM)
                server.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
                listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                listener.bind(("::", port))
                listener.listen(4096)
                server.bind(("::", port))
                self.servers += (listener, server)
                self._selector.register(server, selectors.EVENT_READ)

    def _open(self, family: int, kind: int, protocol: int = 0) -> socket.socket:
        return self._sockets.enter_context(socket.socket(family, kind | socket.SOCK_NONBLOCK, protocol))

    def exchange(self, packets: Sequence[Packet]) -> list[Seen]:
        """Send each packet as a new connection, and return what happened to it.

        UDP counts as answered only if a second datagram is too, because OVN treats established flows differently.
        """
        first = self._round([(packet, packet.source_port or 10000 + next(_clients) % 50000) for packet in packets])
        established = [each for each in first if each.is_answered and each.packet.protocol == "udp"]
        second = self._round([(each.packet, each.client_port) for each in established]) if established else []
        for one, other in zip(established, second, strict=True):
            one.is_answered = other.is_answered
        return first

    def _round(self, packets: Sequence[tuple[Packet, int]]) -> list[Seen]:
        self._sent = {}
        for at, (packet, client_port) in enumerate(packets, 1):
            token, sender = 1 + next(_tokens) % 0xFFFF, self._sender(packet)
            self._sent[token] = Seen(packet, client_port)
            with contextlib.suppress(OSError):  # no route, or no neighbor
                sender.sendto(_segment(packet, client_port, token), (packet.target, 0))
            if at % BURST == 0:
                self._receive(0.005)
        self._receive(QUIET_S)
        return list(self._sent.values())

    def _sender(self, packet: Packet) -> socket.socket:
        key = (packet.sender, packet.source, packet.protocol)
        if key not in self._senders:
            with entered(self.namespaces[packet.sender]):
                family = socket.AF_INET6 if packet.suffix else socket.AF_INET
                self._senders[key] = sender = self._open(family, socket.SOCK_RAW, _protocol_number(packet))
            if packet.source == SPOOFED:
                sender.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
            sender.bind((packet.source, 0))
        return self._senders[key]

    def _receive(self, quiet_s: float) -> None:
        started_s = last_s = time.monotonic()
        while time.monotonic() < started_s + ROUND_S:
            # Frames of this round may be queued behind older ones, so silence counts only with empty sockets.
            if not (ready := self._selector.select(last_s + quiet_s - time.monotonic())):
                return
            for key, _ in ready:
                with contextlib.suppress(OSError):
                    if key.data is None:
                        _answer(key.fileobj)
                    elif self._capture(key.data, key.fileobj):
                        last_s = time.monotonic()

    def _capture(self, name: str, capture: socket.socket) -> bool:
        """Record one captured frame, and return whether it belongs to this round."""
        data, (interface, ethertype, kind, *_) = capture.recvfrom(2048)
        if kind != socket.PACKET_HOST or interface == "lo" or ethertype not in (0x0800, 0x86DD):
            return False
        token, is_reply, source, target, ports = _parse(data)
        if (seen := self._sent.get(token)) is None:
            return False
        packet = seen.packet
        if not is_reply:
            seen.arrivals.add((name, source, target, ports[1]))
        elif (name, source, target, ports[0]) == (packet.sender, packet.target, packet.source, packet.port):
            seen.is_answered = True
        return True


def _answer(server: socket.socket) -> None:
    data, addressed_to, _, client = server.recvmsg(2048, 128)
    if data.startswith(_REQUEST):  # reply from the address that was asked, through any interface
        control = [(level, kind, value[:16] + bytes(4)) for level, kind, value in addressed_to]
        server.sendmsg([_REPLY + data[4:]], control, 0, client)


def _protocol_number(packet: Packet) -> int:
    return socket.IPPROTO_ICMPV6 if packet.suffix and packet.protocol == "icmp" else _NUMBERS[packet.protocol]


def _segment(packet: Packet, client: int, token: int) -> bytes:
    """Return a TCP SYN, a UDP datagram, a DNS query or an echo request."""
    payload = _REQUEST + token.to_bytes(4)
    if packet.query:
        labels = b"".join(bytes((len(each),)) + each.encode() for each in packet.query.split("."))
        payload = struct.pack("!6H", token, 0, 1, 0, 0, 0) + labels + struct.pack("!BHH", 0, 1, 1)
    if packet.protocol == "tcp":
        data, at = struct.pack("!HHIIBBHHH", client, packet.port, token, 0, 5 << 4, _SYN, 65535, 0, 0), 16
    elif packet.protocol == "udp":
        data, at = struct.pack("!HHHH", client, packet.port, 8 + len(payload), 0) + payload, 6
    else:
        data, at = struct.pack("!BBHHH", 128 if packet.suffix else 8, 0, 0, client, 1) + payload, 2
    header = ip_address(packet.source).packed + ip_address(packet.target).packed
    header += struct.pack("!HH", _protocol_number(packet), len(data))
    covered = data if _protocol_number(packet) == socket.IPPROTO_ICMP else header + data
    checksum = 0xFFFF - int.from_bytes(covered + bytes(len(covered) % 2)) % 0xFFFF
    return data[:at] + checksum.to_bytes(2) + data[at + 2 :]


def _parse(data: bytes) -> tuple[int, bool, str, str, tuple[int, ...]]:
    """Return the token of an IP packet (0 for none), whether it is a reply, its addresses and its ports."""
    if data[0] >> 4 == 4:
        protocol, source, target, segment = data[9], data[12:16], data[16:20], data[20:]
    else:
        protocol, source, target, segment = data[6], data[8:24], data[24:40], data[40:]
    addresses = str(ip_address(source)), str(ip_address(target))
    if protocol == socket.IPPROTO_TCP:
        *ports, sequence, acknowledged, _, flags = struct.unpack_from("!HHIIBB", segment)
        is_reply = flags in (_SYN | _ACK, _RST | _ACK)
        return acknowledged - 1 if is_reply else sequence if flags == _SYN else 0, is_reply, *addresses, tuple(ports)
    token = int.from_bytes(segment[12:16]) if segment[8:12] in (_REQUEST, _REPLY) else 0
    if protocol == socket.IPPROTO_UDP and b"\7example\0" in segment:
        return int.from_bytes(segment[8:10]), segment[10] >= 0x80, *addresses, struct.unpack_from("!HH", segment)
    if protocol == socket.IPPROTO_UDP:
        return token, segment[8:12] == _REPLY, *addresses, struct.unpack_from("!HH", segment)
    return token, segment[:1] in (b"\x00", b"\x81"), *addresses, (0, 0)
