"""Builds and parses neighbor discovery frames (RFC 4861), and builds address announcements. It does no I/O.

It is used for announcements (`host/wire/icmpv6.py`) and next hop probes (`host/wire/arp_probe.py`).
"""

import socket
import struct
from ipaddress import IPv6Address

from ovenbird.host.wire.ip_packet import ETH_P_IPV6, checksum
from ovenbird.model.ipv6 import derived_address6
from ovenbird.plan.gateway_host.announcing.schedule import Announcement

ICMPV6 = 58
NEIGHBOR_SOLICITATION, NEIGHBOR_ADVERTISEMENT = 135, 136
_HOP_LIMIT = 255
"""Receivers drop a packet with a lower hop limit, because a router must have forwarded it."""
_SOURCE_LINK_ADDRESS, _TARGET_LINK_ADDRESS = 1, 2
_ROUTER_AND_OVERRIDE = 0xA0000000
_ALL_NODES = IPv6Address("ff02::1").packed
_SOLICITED_NODE = IPv6Address("ff02::1:ff00:0").packed[:13]
_HEAD = 14 + 40
"""The size of the untagged Ethernet header plus the IPv6 header."""
_ADVERTISEMENT = _HEAD + 24


def unsolicited_advertisement(mac: bytes, own: bytes, tag: bytes = b"") -> bytes:
    """Build an unsolicited neighbor advertisement to all nodes. `tag` is the VLAN tag, if any."""
    body = struct.pack("!I", _ROUTER_AND_OVERRIDE) + own + _link_address(_TARGET_LINK_ADDRESS, mac)
    return _frame(_multicast(_ALL_NODES), mac, tag, own, _ALL_NODES, NEIGHBOR_ADVERTISEMENT, body)


def solicitation(mac: bytes, target: str, target_mac: bytes | None, tag: bytes = b"") -> bytes:
    """Build a neighbor solicitation: unicast if the target's MAC address is known, otherwise multicast.

    The source is the link-local address derived from `mac`, so that is the only address the responder can cache.
    """
    wanted, source = IPv6Address(target).packed, IPv6Address(derived_address6("fe80::/64", mac.hex(":"))).packed
    to = wanted if target_mac is not None else _SOLICITED_NODE + wanted[13:]
    body = bytes(4) + wanted + _link_address(_SOURCE_LINK_ADDRESS, mac)
    return _frame(target_mac or _multicast(to), mac, tag, source, to, NEIGHBOR_SOLICITATION, body)


def parse_advertisement(frame: bytes) -> tuple[str, bytes] | None:
    """Return the IP and MAC address in an untagged neighbor advertisement, or None for any other frame."""
    if len(frame) < _ADVERTISEMENT or frame[12:14] != ETH_P_IPV6.to_bytes(2):
        return None
    if (frame[20], frame[21], frame[_HEAD], frame[_HEAD + 1]) != (ICMPV6, _HOP_LIMIT, NEIGHBOR_ADVERTISEMENT, 0):
        return None
    option = frame[_ADVERTISEMENT : _ADVERTISEMENT + 8]
    has_option = len(option) == 8 and option[0] == _TARGET_LINK_ADDRESS
    return str(IPv6Address(frame[_HEAD + 8 : _ADVERTISEMENT])), option[2:] if has_option else frame[6:12]


def _link_address(kind: int, mac: bytes) -> bytes:
    return struct.pack("!BB", kind, 1) + mac


def _multicast(group: bytes) -> bytes:
    return b"\x33\x33" + group[12:]


def _frame(to_mac: bytes, mac: bytes, tag: bytes, source: bytes, to: bytes, kind: int, body: bytes) -> bytes:
    length = 4 + len(body)
    pseudo = source + to + struct.pack("!II", length, ICMPV6)
    head = struct.pack("!BB", kind, 0)
    packet = head + struct.pack("!H", checksum(pseudo + head + b"\0\0" + body)) + body
    header = struct.pack("!IHBB", 6 << 28, length, ICMPV6, _HOP_LIMIT)
    return to_mac + mac + tag + struct.pack("!H", ETH_P_IPV6) + header + source + to + packet


_BROADCAST = b"\xff" * 6
_ARP, _RARP, _DOT1Q = 0x0806, 0x8035, 0x8100
_ARP_REQUEST, _RARP_REQUEST = 1, 3
_MIN_FRAME = 60


def frame(announcement: Announcement) -> bytes:
    """Build the announcement, padded to 60 bytes, with an IEEE 802.1Q tag if the network has a VLAN.

    IPv4 uses a gratuitous ARP request (RFC 5227 section 3), in the same form as OVN. IPv6 uses an unsolicited neighbor
    advertisement (RFC 4861 section 7.2.6). A MAC address without an IP address uses a RARP request (RFC 903), as
    hypervisors do after a migration; switches learn from it, and no host replies.
    """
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
