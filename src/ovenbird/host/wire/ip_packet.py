"""Builds Ethernet frames with an IPv4 or IPv6 packet (RFC 791, RFC 8200), and computes the Internet checksum."""

import struct
from functools import lru_cache
from ipaddress import ip_address

ETHERNET, IPV4, IPV6 = 14, 20, 40
"""Header sizes without a VLAN tag or IP options."""
ETH_P_IP, ETH_P_IPV6 = 0x0800, 0x86DD
_DONT_FRAGMENT, _TTL = 0x4000, 64
_IP = struct.Struct("!BBHHHBBH")


def frame(to_mac: str, from_mac: str, source: str, target: str, protocol: int, body: bytes) -> bytes:
    """Build the frame of a packet that must not be fragmented."""
    ends = packed_addresses(source, target)
    macs = bytes.fromhex(f"{to_mac}{from_mac}".replace(":", ""))
    if ":" in target:
        head = struct.pack("!IHBB", 6 << 28, len(body), protocol, _TTL)
        return macs + struct.pack("!H", ETH_P_IPV6) + head + ends + body
    fields = (0x45, 0, IPV4 + len(body), 0, _DONT_FRAGMENT, _TTL, protocol)
    head = _IP.pack(*fields, checksum(_IP.pack(*fields, 0) + ends))
    return macs + struct.pack("!H", ETH_P_IP) + head + ends + body


def packed_addresses(source: str, target: str) -> bytes:
    """Return the source and destination addresses as they appear in an IP header."""
    return packed(source) + packed(target)


@lru_cache(maxsize=4096)
def packed(address: str) -> bytes:
    """Return an address in network byte order."""
    return ip_address(address).packed


def checksum(data: bytes) -> int:
    """Return the Internet checksum (RFC 1071)."""
    total: int = sum(struct.unpack(f"!{(len(data) + 1) // 2}H", data + bytes(len(data) % 2)))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return ~total & 0xFFFF
