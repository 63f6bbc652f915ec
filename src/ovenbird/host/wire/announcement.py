"""Builds the frames that announce an address on a physical network. This module does no I/O.

IPv4 uses a gratuitous ARP request (RFC 5227 section 3), in the same form as OVN. IPv6 uses an unsolicited neighbor
advertisement (RFC 4861 section 7.2.6). A MAC address without an IP address uses a RARP request (RFC 903), as
hypervisors do after a migration; switches learn from it, and no host replies.
"""

from __future__ import annotations

import socket
import struct
from ipaddress import IPv6Address

from ovenbird.host.wire.icmpv6 import unsolicited_advertisement
from ovenbird.plan.gateway_host.announcing import Announcement

_BROADCAST = b"\xff" * 6
_ARP, _RARP, _DOT1Q = 0x0806, 0x8035, 0x8100
_ARP_REQUEST, _RARP_REQUEST = 1, 3
_MIN_FRAME = 60


def frame(announcement: Announcement) -> bytes:
    """Build the announcement, padded to 60 bytes, with an IEEE 802.1Q tag if the network has a VLAN."""
    mac = bytes.fromhex(announcement.mac.replace(":", ""))
    tag = _tag(announcement)
    if not announcement.address:
        body = _arp(_RARP_REQUEST, mac, bytes(4), mac, bytes(4))
        return (_BROADCAST + mac + tag + struct.pack("!H", _RARP) + body).ljust(_MIN_FRAME, b"\0")
    if ":" in announcement.address:
        return unsolicited_advertisement(mac, IPv6Address(announcement.address).packed, tag)
    own = socket.inet_aton(announcement.address)
    body = _arp(_ARP_REQUEST, mac, own, bytes(6), own)
    return (_BROADCAST + mac + tag + struct.pack("!H", _ARP) + body).ljust(_MIN_FRAME, b"\0")


def next_hop_request(announcement: Announcement, next_hop: str, next_hop_mac: str) -> bytes:
    """Build an ARP request from an announced IPv4 address to its next hop, tagged and padded like an announcement.

    It is unicast to the next hop's MAC address, and the reply goes to the announced MAC address.
    """
    mac, to = (bytes.fromhex(each.replace(":", "")) for each in (announcement.mac, next_hop_mac))
    body = _arp(_ARP_REQUEST, mac, socket.inet_aton(announcement.address), bytes(6), socket.inet_aton(next_hop))
    return (to + mac + _tag(announcement) + struct.pack("!H", _ARP) + body).ljust(_MIN_FRAME, b"\0")


def _tag(announcement: Announcement) -> bytes:
    return struct.pack("!HH", _DOT1Q, announcement.vlan) if announcement.vlan else b""


def _arp(operation: int, mac: bytes, own: bytes, target_mac: bytes, target: bytes) -> bytes:
    return struct.pack("!HHBBH", 1, 0x0800, 6, 4, operation) + mac + own + target_mac + target
