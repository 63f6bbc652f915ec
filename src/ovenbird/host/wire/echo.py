"""Builds the test frames of `ovenbird check connectivity`, and receives them and their replies."""

import socket
import struct
from collections.abc import Callable, Iterator, Mapping, Sequence
from ipaddress import ip_address
from typing import Self

from ovenbird.host.wire.ip_packet import ETH_P_IP, ETH_P_IPV6, ETHERNET, IPV4, IPV6, checksum, frame, packed_addresses
from ovenbird.host.wire.packet_socket import (
    ACCEPT,
    BYTE,
    ETH_P_ALL,
    HALF,
    MAX_FRAMES,
    WORD,
    Instruction,
    attach_filter,
    only_if,
)
from ovenbird.model.reports.connectivity import CLOSED, OPEN, Echo

_ICMP = struct.Struct("!BBHHH")
_TCP = struct.Struct("!HHIIBBHHH")
_UDP = struct.Struct("!HHHH")
MIN_PING_BYTES = IPV6 + _ICMP.size
"""The smallest ping size that is valid for both address families."""
REQUEST, REQUEST6 = 8, 128
_SYN, _WINDOW = 0x02, 64240
_DNS_HEADER = struct.pack("!HHHHH", 0x0100, 1, 0, 0, 0)
_ADDRESS_RECORD = struct.pack("!HH", 1, 1)


def request(echo: Echo, identifier: int, size: int, request_id: str) -> bytes:
    """Build the frame of an echo request whose IP packet has this size, of a TCP SYN, or of a UDP datagram."""
    is_ipv6 = ":" in echo.target
    pseudo = packed_addresses(echo.source, echo.target)
    if echo.tcp:
        protocol, body = socket.IPPROTO_TCP, _syn_segment(echo, identifier, pseudo)
    elif echo.udp:
        protocol, body = socket.IPPROTO_UDP, _datagram(echo, identifier, pseudo, dns_query(request_id, echo.number))
    else:
        payload = bytes(size - (IPV6 if is_ipv6 else IPV4) - _ICMP.size)
        protocol, body = echo_body(echo.source, echo.target, identifier, echo.number, payload)
    return frame(echo.to_mac, echo.from_mac, echo.source, echo.target, protocol, body)


def echo_body(source: str, target: str, identifier: int, number: int, payload: bytes) -> tuple[int, bytes]:
    """Return the IP protocol and the ICMP message of an echo request."""
    is_ipv6 = ":" in target
    kind = REQUEST6 if is_ipv6 else REQUEST

    def ping(found: int) -> bytes:
        return _ICMP.pack(kind, 0, found, identifier, number) + payload

    pseudo = packed_addresses(source, target) if is_ipv6 else b""
    return _icmp(is_ipv6), _with_checksum(ping, _icmp(is_ipv6), pseudo)


def dns_query(request_id: str, number: int) -> bytes:
    """Build the UDP payload: a DNS query for a self-describing name under `.invalid`, answered locally (RFC 6761)."""
    labels = (f"{number}-{request_id}", "connectivity-check", "ovenbird", "invalid")
    name = b"".join(len(each).to_bytes() + each.encode("ascii", "replace") for each in labels)
    return struct.pack("!H", number) + _DNS_HEADER + name + b"\0" + _ADDRESS_RECORD


def _syn_segment(echo: Echo, port: int, pseudo: bytes) -> bytes:
    """Build a SYN with the echo's number as its sequence number. The reply acknowledges that number plus one."""

    def segment(found: int) -> bytes:
        return _TCP.pack(port, echo.tcp, echo.number, 0, _TCP.size // 4 << 4, _SYN, _WINDOW, found, 0)

    return _with_checksum(segment, socket.IPPROTO_TCP, pseudo)


def _datagram(echo: Echo, port: int, pseudo: bytes, payload: bytes) -> bytes:
    def whole(found: int) -> bytes:
        return _UDP.pack(port, echo.udp, _UDP.size + len(payload), found) + payload

    return _with_checksum(whole, socket.IPPROTO_UDP, pseudo)


def _with_checksum(make: Callable[[int], bytes], protocol: int, pseudo: bytes) -> bytes:
    """Build a packet by passing its checksum to `make`. If `pseudo` is given, the pseudo-header is included."""
    bare = make(0)
    head = pseudo + struct.pack("!II", len(bare), protocol) if pseudo else b""
    return make(checksum(head + bare) or 0xFFFF)


_MAX_FRAME_BYTES = 65536
_RST = 0x04
_ECHO_REPLY, _ECHO_REPLY6 = 0, 129
_PORT_UNREACHABLE, _PORT_UNREACHABLE6 = 0x0303, 0x0104
"""ICMP type and code."""
_UDP_HEAD = 8

Received = tuple[int, int]
"""The number of an echo, and either the size of the reply or the state of the port."""
Reader = Callable[[bytes], Received | None]


class EchoListener:
    """Receives one kind of reply on one interface. Raises OSError if the interface does not exist.

    A listener is bound to the interface of the workload that is the apparent sender or the destination of a packet. The
    workload's own TCP stack resets a connection that it did not open.
    """

    def __init__(self, interface: str, only: Sequence[Instruction], read: Reader) -> None:
        self._read = read
        self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, 0)
        try:
            attach_filter(self._socket, only)
            self._socket.bind((interface, ETH_P_ALL))  # includes outgoing frames
        except OSError:
            self._socket.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._socket.close()

    def received(self) -> Iterator[Received]:
        """Yield the replies received since the last call."""
        for _ in range(MAX_FRAMES):
            try:
                frame = self._socket.recv(_MAX_FRAME_BYTES)
            except BlockingIOError:
                return
            if (found := self._read(frame)) is not None:
                yield found


def reply_filters(echoes: Sequence[Echo], identifier: int) -> Iterator[tuple[list[Instruction], Reader]]:
    """Yield a filter and a reader for each kind of reply to a workload's echoes, which share this identifier."""
    for is_ipv6 in sorted({":" in echo.target for echo in echoes}):
        own = [echo for echo in echoes if (":" in echo.target) is is_ipv6]
        at = ETHERNET + (IPV6 if is_ipv6 else IPV4)
        targets = {echo.number: ip_address(echo.target).packed for echo in own}
        if any(echo.tcp for echo in own):
            only = [*_match_protocol(socket.IPPROTO_TCP, is_ipv6), *only_if(HALF, at + 2, identifier), ACCEPT]
            yield only, _only_from_target(targets, at, _tcp_reader(at))
        if any(echo.udp for echo in own):
            numbers = {target: number for number, target in targets.items()}
            yield (
                [*_match_protocol(socket.IPPROTO_UDP, is_ipv6), *only_if(HALF, at + 2, identifier), ACCEPT],
                _udp_reader(at, numbers),
            )
            yield _match_port_unreachable(at, identifier, is_ipv6=is_ipv6), _port_unreachable_reader(at, numbers)
        if not all(echo.tcp or echo.udp for echo in own):
            kind = only_if(BYTE, at, _ECHO_REPLY6 if is_ipv6 else _ECHO_REPLY)
            only = [*_match_protocol(_icmp(is_ipv6), is_ipv6), *kind, *only_if(HALF, at + 4, identifier), ACCEPT]
            yield only, _only_from_target(targets, at, _echo_reply_reader(at, is_ipv6=is_ipv6))


def arrival_filters(echoes: Sequence[Echo], request_id: str) -> Iterator[tuple[list[Instruction], Reader]]:
    """Yield a filter and a reader for each kind of test datagram that a workload should receive."""
    numbers = {dns_query(request_id, echo.number): echo.number for echo in echoes}
    for is_ipv6, port in sorted({(":" in echo.target, echo.udp) for echo in echoes}):
        at = ETHERNET + (IPV6 if is_ipv6 else IPV4)

        def read(frame: bytes, at: int = at) -> Received | None:
            number = numbers.get(frame[at + _UDP_HEAD :])
            return None if number is None else (number, OPEN)

        yield [*_match_protocol(socket.IPPROTO_UDP, is_ipv6), *only_if(HALF, at + 2, port), ACCEPT], read


def reply_with_payload(first_word: int, *, is_ipv6: bool) -> list[Instruction]:
    """Return a filter for the echo replies whose payload starts with these four bytes."""
    at = ETHERNET + (IPV6 if is_ipv6 else IPV4)
    kind = only_if(BYTE, at, _ECHO_REPLY6 if is_ipv6 else _ECHO_REPLY)
    return [*_match_protocol(_icmp(is_ipv6), is_ipv6), *kind, *only_if(WORD, at + _ICMP.size, first_word), ACCEPT]


def _match_protocol(protocol: int, is_ipv6: bool) -> list[Instruction]:
    """Match packets of one protocol that have no IP options."""
    if is_ipv6:
        return [*only_if(HALF, 12, ETH_P_IPV6), *only_if(BYTE, 20, protocol)]
    return [*only_if(HALF, 12, ETH_P_IP), *only_if(BYTE, 14, 0x45), *only_if(BYTE, 23, protocol)]


def _icmp(is_ipv6: bool) -> int:
    return socket.IPPROTO_ICMPV6 if is_ipv6 else socket.IPPROTO_ICMP


def _match_port_unreachable(at: int, identifier: int, *, is_ipv6: bool) -> list[Instruction]:
    """Match ICMP port unreachable errors that quote one of our datagrams."""
    kind = only_if(HALF, at, _PORT_UNREACHABLE6 if is_ipv6 else _PORT_UNREACHABLE)
    sender = at + _UDP_HEAD + (IPV6 if is_ipv6 else IPV4)
    return [*_match_protocol(_icmp(is_ipv6), is_ipv6), *kind, *only_if(HALF, sender, identifier), ACCEPT]


def _only_from_target(targets: Mapping[int, bytes], at: int, read: Callable[[bytes], Received]) -> Reader:
    """Accept only replies from the target's address, as an application would."""

    def checked(frame: bytes) -> Received | None:
        received = read(frame)
        target = targets.get(received[0])
        return received if target and frame[at - 2 * len(target) : at - len(target)] == target else None

    return checked


def _echo_reply_reader(at: int, *, is_ipv6: bool) -> Callable[[bytes], Received]:
    length = ETHERNET + (4 if is_ipv6 else 2)

    def read(frame: bytes) -> Received:
        size = int.from_bytes(frame[length : length + 2]) + (IPV6 if is_ipv6 else 0)
        return int.from_bytes(frame[at + 6 : at + 8]), size

    return read


def _tcp_reader(at: int) -> Callable[[bytes], Received]:
    def read(frame: bytes) -> Received:
        confirmed, flags = int.from_bytes(frame[at + 8 : at + 12]), int.from_bytes(frame[at + 13 : at + 14])
        return (confirmed - 1) & 0xFFFFFFFF, CLOSED if flags & _RST else OPEN

    return read


def _udp_reader(at: int, numbers: Mapping[bytes, int]) -> Reader:
    """Identify a UDP reply by its source address."""
    size = len(next(iter(numbers)))

    def read(frame: bytes) -> Received | None:
        number = numbers.get(frame[at - 2 * size : at - size])
        return None if number is None else (number, OPEN)

    return read


def _port_unreachable_reader(at: int, numbers: Mapping[bytes, int]) -> Reader:
    """Identify a port unreachable error by the destination of the quoted datagram."""
    size = len(next(iter(numbers)))
    quoted = at + _UDP_HEAD + (IPV6 if size > 4 else IPV4)

    def read(frame: bytes) -> Received | None:
        number = numbers.get(frame[quoted - size : quoted])
        return None if number is None else (number, CLOSED)

    return read
