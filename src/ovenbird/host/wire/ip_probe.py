"""The ICMP echo requests by which a gateway probes the outside from a router's address, and their replies."""

import math
import socket
import struct
import time
from collections.abc import Collection
from contextlib import suppress

from ovenbird.host.wire.echo import echo_body, reply_with_payload
from ovenbird.host.wire.ip_packet import ETH_P_IP, ETH_P_IPV6, ETHERNET, IPV4, IPV6, frame
from ovenbird.host.wire.packet_socket import (
    ACCEPT,
    BYTE,
    DROP,
    ETH_P_8021Q,
    HALF,
    IF,
    IF_BIT,
    MAX_FRAMES,
    WORD,
    Instruction,
    Link,
    PacketSocket,
    attach_filter,
    only_if,
    only_vlan,
)

IDENTIFIER, HOST_IDENTIFIER = 0xB1FD, 0xB1FC
_MAGIC = int.from_bytes(b"ovbd")
"""The start of the payload, by which the filter tells these replies from those of workloads."""
_TAIL = struct.Struct("!HII")
"""The sequence number, which ends the ICMP header; then the magic number and the sender's token."""
_SEQUENCE_AT, _PAYLOAD_BYTES = 6, 32
_ANSWERED_S = 1.5
_HOP_LIMIT_AT, _NEIGHBOR_DISCOVERY_HOPS = ETHERNET + 7, 255


def request(*, to_mac: str, from_mac: str, vlan: int, source: str, target: str, token: int, number: int) -> bytes:
    """Build the frame of a probe."""
    payload = struct.pack("!II", _MAGIC, token).ljust(_PAYLOAD_BYTES, b"\0")
    protocol, body = echo_body(source, target, IDENTIFIER, number, payload)
    untagged = frame(to_mac, from_mac, source, target, protocol, body)
    tag = struct.pack("!HH", ETH_P_8021Q, vlan) if vlan else b""
    return untagged[:12] + tag + untagged[12:]


class ReplySocket(PacketSocket):
    """Sees the replies to the probes on their way to OVN, which drops them."""

    def __init__(self, link: Link, *, sees_outgoing: bool) -> None:
        ipv4 = reply_with_payload(_MAGIC, is_ipv6=False)
        checks = [(HALF, 0, 0, 12), (IF, 0, len(ipv4), ETH_P_IP), *ipv4, *reply_with_payload(_MAGIC, is_ipv6=True)]
        super().__init__(link, lambda _: checks, sees_outgoing=sees_outgoing)

    def numbers(self, token: int) -> set[int]:
        """Return the numbers of the replies to the probes with this token."""
        numbers = set()
        for received, _, _ in self.frames():
            is_ipv4 = int.from_bytes(received[12:ETHERNET]) == ETH_P_IP
            at = ETHERNET + (IPV4 if is_ipv4 else IPV6) + _SEQUENCE_AT
            if len(received) >= at + _TAIL.size:
                number, _, sender = _TAIL.unpack_from(received, at)
                if sender == token:
                    numbers.add(number)
        return numbers


class TrafficSocket(PacketSocket):
    """Sees a few of the unicast IP packets that are on their way to OVN, apart from neighbor discovery."""

    def __init__(
        self, link: Link, *, vlan: int, is_ipv6: bool, sees_outgoing: bool = False, sender: bytes = b""
    ) -> None:
        """With `sender`, it sees only the packets from that MAC address."""

        def checks(own_mac: bytes) -> list[Instruction]:
            source = own_mac if sees_outgoing else sender
            from_source = only_if(WORD, 8, int.from_bytes(source[2:])) if source else []
            unicast = [(BYTE, 0, 0, 0), (IF_BIT, 0, 1, 1), DROP]
            not_for_host = [(WORD, 0, 0, 2), (IF, 0, 1, int.from_bytes(own_mac[2:])), DROP]
            family = only_if(HALF, 12, ETH_P_IP)
            if is_ipv6:
                not_discovery = [(BYTE, 0, 0, _HOP_LIMIT_AT), (IF, 0, 1, _NEIGHBOR_DISCOVERY_HOPS), DROP]
                family = [*only_if(HALF, 12, ETH_P_IPV6), *not_discovery]
            return [*from_source, *unicast, *([] if sees_outgoing else not_for_host), *only_vlan(vlan), *family, ACCEPT]

        super().__init__(link, checks, sees_outgoing=sees_outgoing)
        for one in self._sockets.values():  # the smallest buffer, so that a busy link costs little
            one.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1)


class HostPings:
    """Pings from the host's own address, which the host does not have to forward."""

    def __init__(self) -> None:
        self._socket: socket.socket | None = None
        self._answered_s = -math.inf

    def send(self, addresses: Collection[str]) -> None:
        """Ping each of these IPv4 addresses once. Without any, stop reading replies."""
        if not addresses:
            self.close()
        for address in addresses:
            if self._socket is None:
                self._socket = socket.socket(
                    socket.AF_INET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.IPPROTO_ICMP
                )
                attach_filter(
                    self._socket, [*only_if(HALF, IPV4, 0), *only_if(HALF, IPV4 + 4, HOST_IDENTIFIER), ACCEPT]
                )
            with suppress(OSError):  # it is lost like any other
                self._socket.sendto(
                    echo_body("0.0.0.0", address, HOST_IDENTIFIER, 0, bytes(_PAYLOAD_BYTES))[1], (address, 0)
                )

    def close(self) -> None:
        """Stop reading replies, and forget the last one."""
        if self._socket is not None:
            self._socket.close()
        self._socket, self._answered_s = None, -math.inf

    def is_answered(self) -> bool:
        """Return whether a reply has arrived in the last rounds."""
        with suppress(OSError):
            for _ in range(MAX_FRAMES):
                if self._socket is None or not self._socket.recv(1):
                    break
                self._answered_s = time.monotonic()
        return time.monotonic() - self._answered_s < _ANSWERED_S
