"""Beacons between gateways that share no layer 2 segment: ICMP echo requests through their BGP neighbors."""

import socket
from collections.abc import Sequence
from contextlib import suppress
from itertools import product

from ovenbird.host.wire.echo import echo_body
from ovenbird.host.wire.ip_packet import ETHERNET, IPV4, frame
from ovenbird.host.wire.packet_socket import ACCEPT, HALF, MAX_FRAMES, attach_filter, only_if
from ovenbird.model.cluster import Bgp

ALIVE, ISOLATED = 0xB1FE, 0xB1FD
"""The ICMP identifiers, which say what a beacon means."""
_ECHO_REQUEST = 0x0800
_ANY_ADDRESS, _ANY_MAC, _BGP_PORT = "0.0.0.0", "00" * 6, 179


class RoutedBeacons:
    """One gateway's side. A beacon that cannot be sent is lost like any other."""

    def __init__(self, bgp: Bgp | None, identifier: int) -> None:
        self._neighbors = [neighbor.address for neighbor in bgp.neighbors] if bgp else []
        self._identifier = identifier
        self._socket: socket.socket | None = None

    def own_addresses(self) -> tuple[str, ...]:
        """Return the addresses from which this host reaches its neighbors."""
        addresses = set()
        for neighbor in self._neighbors:
            with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as lookup:
                lookup.connect((neighbor, _BGP_PORT))  # sends nothing
                addresses.add(lookup.getsockname()[0])
        return tuple(sorted(addresses))

    def exchange(self, peer_addresses: Sequence[str]) -> set[str]:
        """Send a beacon on each path to these addresses, and return those from which one has arrived."""
        if self._socket is None:
            self._socket = _open(self._identifier)
        for neighbor, address in product(self._neighbors, peer_addresses):
            with suppress(OSError, ValueError):
                protocol, body = echo_body(_ANY_ADDRESS, address, self._identifier, 0, b"ovenbird gateway check")
                # The kernel fills in the source, and routes by the socket address instead of the header (raw(7)).
                self._socket.sendto(
                    frame(_ANY_MAC, _ANY_MAC, _ANY_ADDRESS, address, protocol, body)[ETHERNET:], (neighbor, 0)
                )
        senders = set()
        with suppress(OSError):
            for _ in range(MAX_FRAMES):
                _, (sender, _) = self._socket.recvfrom(1)
                senders.add(sender)
        return senders.intersection(peer_addresses)

    def close(self) -> None:
        """Stop receiving."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None


def _open(identifier: int) -> socket.socket:
    opened = socket.socket(socket.AF_INET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.IPPROTO_ICMP)
    opened.setsockopt(socket.IPPROTO_IP, socket.IP_HDRINCL, 1)
    attach_filter(opened, [*only_if(HALF, IPV4, _ECHO_REQUEST), *only_if(HALF, IPV4 + 4, identifier), ACCEPT])
    return opened
