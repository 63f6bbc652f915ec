"""IPv4 addresses, subnets and pools, and deterministic MAC addresses.

Addresses are `int` internally, which is cheap to compare, index and search, and text in interfaces. IPv6 has separate
fields (`addresses6.py`); this module recognizes IPv6 text only to reject it with a helpful message. The parse functions
raise ValueError with a message for the user. This module does not know the declarable kinds.
"""

import hashlib
import re
from collections.abc import Iterable
from functools import lru_cache
from ipaddress import AddressValueError, IPv4Address, IPv6Address
from typing import NamedTuple

PHYSICAL_MTU = 1500
"""Default MTU of a physical network."""
GENEVE_OVERHEAD_BYTES = 58
"""Geneve over IPv4 with OVN's 8-byte option: outer Ethernet 14, IPv4 20, UDP 8, Geneve 8, option 8."""

_OCTETS = {str(number): number for number in range(256)}
_IPV6_HINT = "and IPv6 belongs in a separate field such as cidr6, where one exists"
_MAC = re.compile(
    r"[0-9a-f]{1,2}(?:([:-])[0-9a-f]{1,2})(?:\1[0-9a-f]{1,2}){4}"  # 02:ab:0:0:0:11, 02-AB-00-00-00-11
    r"|[0-9a-f]{4}([.:-])[0-9a-f]{4}\2[0-9a-f]{4}"  # 02ab.0000.0011, as switches print it
    r"|[0-9a-f]{6}-?[0-9a-f]{6}",
    re.IGNORECASE,
)


class Range(NamedTuple):
    """The addresses from `first` to `last`, inclusive."""

    first: int
    last: int

    def __str__(self) -> str:
        one = format_address(self.first)
        return one if self.first == self.last else f"{one}-{format_address(self.last)}"


class Subnet(NamedTuple):
    """An IPv4 subnet: its network address and prefix length."""

    base: int
    prefix_len: int

    @property
    def first(self) -> int:
        """The first usable host address."""
        return self.base + (1 if self.prefix_len < 31 else 0)

    @property
    def last(self) -> int:
        """The last usable host address."""
        return self.broadcast - (1 if self.prefix_len < 31 else 0)

    @property
    def broadcast(self) -> int:
        """The highest address of the subnet."""
        return self.base | (0xFFFFFFFF >> self.prefix_len)

    def __contains__(self, address: object) -> bool:
        return isinstance(address, int) and self.base <= address <= self.broadcast

    def overlaps(self, other: Subnet) -> bool:
        """Whether the two subnets have an address in common."""
        return self.base <= other.broadcast and other.base <= self.broadcast

    def __str__(self) -> str:
        return f"{format_address(self.base)}/{self.prefix_len}"


def format_address(address: int) -> str:
    """Return an address in dotted-decimal notation."""
    return f"{address >> 24}.{address >> 16 & 255}.{address >> 8 & 255}.{address & 255}"


_RESERVED = (
    (Subnet(0, 8), '"this network"'),
    (Subnet(127 << 24, 8), "loopback"),
    (Subnet(224 << 24, 3), "multicast and experimental use"),
)


@lru_cache(maxsize=65536)
def parse_address(text: str) -> int:
    """Parse an IPv4 address into a number. Raises ValueError."""
    try:
        one, two, three, four = text.split(".")
        return _OCTETS[one] << 24 | _OCTETS[two] << 16 | _OCTETS[three] << 8 | _OCTETS[four]
    except (ValueError, KeyError) as error:
        if _is_ipv6(text):
            raise ValueError(f"{text!r} is an IPv6 address; this field takes IPv4, {_IPV6_HINT}") from error
        _reject_leading_zeros(text, text)
        address, _, length = text.partition("/")
        if re.fullmatch(r"[0-9]+", length):
            parse_address(address)
            raise ValueError(
                f"{text!r} has a prefix length, but this field takes a single address; write {address}"
            ) from error
        raise ValueError(f"{text!r} is not an IPv4 address") from error


def _is_number(text: str, most: int) -> bool:
    return len(text) < 10 and text.isascii() and text.isdigit() and int(text) <= most


def _reject_leading_zeros(whole: str, address: str) -> None:
    """Raise a specific error if leading zeros are the only problem. Some programs read 010 as 8, others as 10."""
    parts = address.split(".")
    if len(parts) == 4 and all(_is_number(part, 255) for part in parts):
        meant = whole.replace(address, ".".join(str(int(part)) for part in parts), 1)
        raise ValueError(f"{whole!r} has leading zeros, which some programs read as octal; write {meant}")


def _is_ipv6(text: str) -> bool:
    try:
        IPv6Address(text)
    except AddressValueError:
        return False
    return True


@lru_cache(maxsize=16384)
def parse_subnet(text: str, *, may_be_host: bool = False) -> Subnet:
    """Parse an IPv4 network whose host bits are zero. Raises ValueError."""
    address_text, slash, length_text = text.partition("/")
    address = _parse_network_address(text, address_text)
    if not slash:
        raise ValueError(f"{text!r} has no prefix length, e.g. {Subnet(address & ~255, 24)}")
    if not _is_number(length_text, 32):
        raise ValueError(f"{text!r}: the prefix length must be a number from 0 to 32")
    length = int(length_text)
    base = address & ~(0xFFFFFFFF >> length) & 0xFFFFFFFF
    if base != address:
        alone = f", and this address alone is {address_text}/32" if may_be_host else ""
        raise ValueError(f"{text!r} has host bits set; the network address is {Subnet(base, length)}{alone}")
    return Subnet(base, length)


def parse_usable_subnet(text: str) -> Subnet:
    """Parse a subnet that hosts can use: unicast, /8 to /30. Raises ValueError."""
    subnet = parse_subnet(text)
    if not 8 <= subnet.prefix_len <= 30:
        size = "large" if subnet.prefix_len < 8 else "small"
        raise ValueError(f"{text!r} is too {size} for a network; use a prefix length from 8 to 30")
    for reserved, use in _RESERVED:
        if subnet.overlaps(reserved):
            raise ValueError(f"{text!r} overlaps {reserved}, which is reserved for {use}")
    return subnet


def _parse_network_address(whole: str, text: str) -> int:
    try:
        return int(IPv4Address(text))
    except AddressValueError as error:
        if _is_ipv6(text):
            raise ValueError(f"{whole!r} is an IPv6 network; this field takes IPv4, {_IPV6_HINT}") from error
        _reject_leading_zeros(whole, text)
        raise ValueError(f"{whole!r} is not an IPv4 network, e.g. 192.168.1.0/24") from error


def parse_range(text: str) -> Range:
    """Parse "first-last" or a single address. Raises ValueError."""
    if "/" in text and "-" not in text:
        subnet = parse_subnet(text)
        raise ValueError(
            f"{text!r} is a subnet, but this field takes a range; write {Range(subnet.first, subnet.last)}"
        )
    first_text, dash, last_text = text.partition("-")
    first = parse_address(first_text.strip())
    last = parse_address(last_text.strip()) if dash else first
    if last < first:
        raise ValueError(f"{text!r} ends before it starts; write {last_text.strip()}-{first_text.strip()}")
    return Range(first, last)


def gateway_address(cidr: str, gateway: str | None) -> str:
    """Return a network's gateway address, which defaults to the first usable address."""
    return gateway or format_address(parse_subnet(cidr).first)


def geneve_mtu(underlay_mtu: int) -> int:
    """Return the largest overlay MTU that fits the underlay MTU."""
    return underlay_mtu - GENEVE_OVERHEAD_BYTES


def parse_mac(text: str) -> str:
    """Parse a unicast MAC address in any common notation into lower case with colons. Raises ValueError."""
    given = text.strip().lower()
    if not _MAC.fullmatch(given):
        raise ValueError(f"{text!r} is not a MAC address, e.g. 0a:00:00:00:00:01")
    octets = re.split("[:-]", given)
    digits = "".join(each.zfill(2) for each in octets) if len(octets) == 6 else re.sub("[^0-9a-f]", "", given)
    mac = ":".join(digits[at : at + 2] for at in range(0, 12, 2))
    if int(mac[:2], 16) & 1:
        raise ValueError(
            f"{text!r} is a multicast MAC address; a port needs a unicast address, whose first byte is even"
        )
    if mac == "00:00:00:00:00:00":
        raise ValueError("the MAC address must not be all zeros")
    return mac


def derived_mac(*parts: str | int) -> str:
    """Derive a locally administered unicast MAC address (0a:...) from an identity. Every host gets the same result."""
    return "0a:" + hashlib.blake2b("\0".join(map(str, parts)).encode(), digest_size=5).digest().hex(":")


def is_outside_ranges(ranges: Iterable[Range], address: int) -> bool:
    """Whether an address is in none of the ranges."""
    return not any(first <= address <= last for first, last in ranges)
