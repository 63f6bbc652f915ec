"""IPv6 for dual-stack networks: /64 prefixes, and addresses derived from MAC addresses.

IPv6 addresses are not allocated. An address is the prefix plus the modified EUI-64 identifier of the MAC address (RFC
4291 appendix A), which is also the address that a host configures by SLAAC (RFC 4862). MAC addresses are unique in the
cluster, so these addresses are too.

Text is in canonical form (RFC 5952). As a number, an address is at least 2**32, so it cannot be confused with an IPv4
address. The parse functions raise ValueError with a message for the user. This module does not know the declarable
kinds.
"""

from functools import lru_cache
from ipaddress import AddressValueError, IPv4Address, IPv6Address, IPv6Network, NetmaskValueError

PREFIX_LEN = 64
"""Prefix length of every network, as SLAAC requires."""
_LINK_LOCAL = IPv6Network("fe80::/64")
_USABLE = (IPv6Network("2000::/3"), IPv6Network("fc00::/7"))
"""Global unicast, and unique local addresses (RFC 4193)."""
_UNROUTED = (IPv6Network("fe80::/10"), IPv6Network("ff00::/8"))


def parse_address6(text: str) -> str:
    """Parse a global or unique local unicast address into canonical form. Raises ValueError."""
    address = _address(text)
    if not any(address in each for each in _USABLE):
        raise ValueError(
            f"{text!r} is not a global or unique local unicast address; use an address in 2000::/3 or fc00::/7"
        )
    return str(address)


def parse_next_hop6(text: str) -> str:
    """Parse the address of a next hop, which may be link-local. Raises ValueError."""
    address = _address(text)
    return str(address) if address in _LINK_LOCAL else parse_address6(text)


def parse_prefix6(text: str) -> str:
    """Parse the /64 prefix of a network into canonical form. Raises ValueError."""
    try:
        network = IPv6Network(text, strict=False)
    except (AddressValueError, NetmaskValueError, ValueError) as error:
        raise ValueError(f"{text!r} is not an IPv6 network, e.g. fd00:1::/64") from error
    if "/" not in text or network.prefixlen != PREFIX_LEN:
        raise ValueError(f"{text!r}: the prefix length must be {PREFIX_LEN}, which SLAAC requires")
    if not any(network.subnet_of(each) for each in _USABLE):
        raise ValueError(f"{text!r} is not a global or unique local prefix; use a prefix in 2000::/3 or fc00::/7")
    if IPv6Address(text.partition("/")[0]) != network.network_address:
        raise ValueError(f"{text!r} has host bits set; the network address is {network}")
    return str(network)


def parse_destination6(text: str) -> str:
    """Parse the destination prefix of a route, of any length, into canonical form. Raises ValueError."""
    network = _any_prefix(text)
    if network.prefixlen and any(network.overlaps(each) for each in _UNROUTED):
        raise ValueError(f"{text!r} is not routable: it overlaps the link-local or multicast range")
    return str(network)


def parse_source6(text: str) -> str:
    """Parse a source or destination prefix of any length into canonical form. Raises ValueError."""
    return str(_any_prefix(text))


def _any_prefix(text: str) -> IPv6Network:
    try:
        network = IPv6Network(text, strict=False)
    except (AddressValueError, NetmaskValueError, ValueError) as error:
        raise ValueError(f"{text!r} is not an IPv6 network, e.g. 2001:db8:7::/48") from error
    if "/" not in text:
        raise ValueError(f"{text!r} has no prefix length, e.g. {text}/128")
    if (address := IPv6Address(text.partition("/")[0])) != network.network_address:
        raise ValueError(
            f"{text!r} has host bits set; the network address is {network}, and this address alone is {address}/128"
        )
    return network


def _address(text: str) -> IPv6Address:
    try:
        address = IPv6Address(text)
    except AddressValueError as error:
        raise ValueError(f"{text!r} is not an IPv6 address") from error
    if address.scope_id is not None:
        raise ValueError(f"{text!r}: remove the zone index {'%' + address.scope_id!r}")
    return address


def parse_any_address6(text: str) -> int:
    """Parse an address of any scope into a number. Raises ValueError."""
    return int(_address(text))


def address6_to_int(text: str) -> int:
    """Return an address as a number."""
    return int(IPv6Address(text))


def is_link_local(text: str) -> bool:
    """Whether an address is link-local."""
    return IPv6Address(text) in _LINK_LOCAL


def is_within(text: str, prefix: str) -> bool:
    """Whether an address is in a /64 prefix."""
    return address6_to_int(text) >> PREFIX_LEN == _prefix_to_int(prefix) >> PREFIX_LEN


def is_assignable6(text: str) -> bool:
    """Whether a user may assign an address manually.

    This excludes the Subnet-Router anycast address, which is the lowest of the prefix (RFC 4291 section 2.6.1), and
    EUI-64 addresses, which have ff:fe in the middle (appendix A).
    """
    identifier = address6_to_int(text) & 0xFFFFFFFFFFFFFFFF
    return identifier != 0 and (identifier >> 24) & 0xFFFF != 0xFFFE


def router_address6(prefix: str) -> str:
    """Return the router's address in a prefix, which is PREFIX::1."""
    return str(IPv6Address(_prefix_to_int(prefix) + 1))


def offset_address6(text: str, by: int) -> str:
    """Return an address plus an offset."""
    return str(IPv6Address(address6_to_int(text) + by))


@lru_cache(maxsize=65536)
def derived_address6(prefix: str, mac: str) -> str:
    """Return the EUI-64 address of a MAC address in a prefix."""
    octets = bytes.fromhex(mac.replace(":", ""))
    identifier = bytes((octets[0] ^ 0x02,)) + octets[1:3] + b"\xff\xfe" + octets[3:]
    return str(IPv6Address(_prefix_to_int(prefix) + int.from_bytes(identifier)))


def embed_ipv4(prefix: str, address: str) -> str:
    """Return the address in a prefix whose last 32 bits are an IPv4 address. It cannot collide with an EUI-64 one."""
    return str(IPv6Address(_prefix_to_int(prefix) + int(IPv4Address(address))))


@lru_cache(maxsize=16384)
def _prefix_to_int(prefix: str) -> int:
    return int(IPv6Address(prefix.partition("/")[0]))
