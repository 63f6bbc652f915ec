"""Asks the kernel which addresses this host has, and which others it reaches. Changes nothing."""

import os
import select
import socket
import time
from collections.abc import Collection
from contextlib import suppress

PING_BYTES = 84
_IP_HEADER_BYTES, _ECHO_REQUEST, _ECHO_REPLY = 20, 8, 0
_IP_MTU_DISCOVER, _IP_PMTUDISC_DO = 10, 2


def is_local(address: str) -> bool:
    """Whether this host has the address."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((address, 0))
            if family == socket.AF_INET:  # with ip_nonlocal_bind, any address can be bound, but this option checks it
                probe.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, socket.inet_aton(address))
        except OSError:
            return False
    return True


def source_address_to(address: str) -> str:
    """Return the source address that this host would use to reach an address; "" if there is no route."""
    with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect((address, 9))  # connecting a UDP socket sends nothing
        except OSError:
            return ""
        return str(probe.getsockname()[0])


def ping(
    addresses: Collection[str], *, source: str = "", size_bytes: int = PING_BYTES, tries: int = 3, wait_s: float = 0.5
) -> set[str]:
    """Return the addresses that answer an unfragmented echo request; none without root or without `source`."""
    token, silent = os.urandom(8), set(addresses)
    checksum = -((_ECHO_REQUEST << 8) + int.from_bytes(token)) % 0xFFFF  # RFC 1071
    request = (bytes([_ECHO_REQUEST, 0]) + checksum.to_bytes(2) + token).ljust(size_bytes - _IP_HEADER_BYTES, b"\0")
    with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP) as icmp:
        icmp.setsockopt(socket.IPPROTO_IP, _IP_MTU_DISCOVER, _IP_PMTUDISC_DO)
        icmp.bind((source, 0))

        def receive(until_s: float) -> None:
            while silent and (left_s := until_s - time.monotonic()) > 0 and select.select([icmp], [], [], left_s)[0]:
                packet, (sender, _) = icmp.recvfrom(PING_BYTES)
                if token in packet and packet[4 * (packet[0] & 15)] == _ECHO_REPLY:
                    silent.discard(sender)

        for _ in range(tries):
            for address in sorted(silent):
                with suppress(OSError):  # no route, or too large for it
                    icmp.sendto(request, socket.MSG_DONTWAIT, (address, 0))
                receive(time.monotonic() + 0.001)  # hundreds of replies at once would overflow the socket
            receive(time.monotonic() + wait_s)
    return set(addresses) - silent
