"""Builds test frames: ICMP echo requests, TCP SYNs and UDP datagrams (RFC 792, RFC 4443, RFC 9293, RFC 768)."""

from __future__ import annotations

import socket
import struct
from collections.abc import Callable

from ovenbird.host.wire.ip_packet import IPV4, IPV6, checksum, frame, packed_addresses
from ovenbird.model.reports.connectivity import Echo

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
        protocol = socket.IPPROTO_ICMPV6 if is_ipv6 else socket.IPPROTO_ICMP
        payload = bytes(size - (IPV6 if is_ipv6 else IPV4) - _ICMP.size)
        kind = REQUEST6 if is_ipv6 else REQUEST

        def ping(found: int) -> bytes:
            return _ICMP.pack(kind, 0, found, identifier, echo.number) + payload

        body = _with_checksum(ping, protocol, pseudo if is_ipv6 else b"")
    return frame(echo.to_mac, echo.from_mac, echo.source, echo.target, protocol, body)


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
