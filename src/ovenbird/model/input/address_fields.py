"""Pydantic field types that validate and normalize addresses, networks and port numbers.

This module does not know the declarable kinds. Rules that involve several fields belong in the specs.
"""

import re
from typing import Annotated, Any

from pydantic import AfterValidator, Field, PlainValidator, WithJsonSchema

from ovenbird.model.addresses import parse_address, parse_mac, parse_range, parse_subnet, parse_usable_subnet
from ovenbird.model.ipv6 import (
    parse_address6,
    parse_any_address6,
    parse_destination6,
    parse_next_hop6,
    parse_prefix6,
    parse_source6,
)

_PORTS = re.compile(r"([0-9]{1,5})(?: *[-:] *([0-9]{1,5}))?")
_EVERYTHING = ("any", "all", "*")


def _checked_address(text: str) -> str:
    parse_address(text)
    return text


def _checked_subnet(text: str) -> str:
    return str(parse_usable_subnet(text))  # normalizes /024 to /24


def _checked_destination(text: str) -> str:
    prefix = _as_prefix(text)
    return parse_destination6(prefix) if ":" in text else _checked_prefix(prefix)


def _checked_prefix(text: str) -> str:
    return str(parse_subnet(text, may_be_host=True))


def _as_prefix(text: str) -> str:
    """Return a single address as a prefix. One that looks like a network without its length is ambiguous."""
    if "/" in text:
        return text
    if ":" in text:
        number, length, everything, usual = parse_any_address6(text), 128, "::/0", 64
    else:
        number, length, everything, usual = parse_address(text), 32, "0.0.0.0/0", 24
    if number == 0:
        raise ValueError(f"{text!r} has no prefix length; for all addresses, write {everything}")
    if number % (1 << (length - usual)) == 0:
        raise ValueError(
            f"{text!r} has no prefix length; write {text}/{length} for this address alone, or add the length of "
            f"the network, e.g. {text}/{usual}"
        )
    return f"{text}/{length}"


def _checked_hop(text: str) -> str:
    return parse_address6(text) if ":" in text else _checked_address(text)


def _checked_peers(text: str) -> str:
    if ":" in text:
        return parse_source6(_as_prefix(text))
    if text.lower() in _EVERYTHING:
        raise ValueError(f"{text!r} is not a network in CIDR notation; for all addresses, write [0.0.0.0/0, ::/0]")
    if text[:1].isalpha():
        raise ValueError(
            f"{text!r} is not a network in CIDR notation; to name a security group, use 'from_groups' or 'to_groups'"
        )
    return _checked_prefix(_as_prefix(text))


def _checked_ports(given: Any) -> int | str:
    """Return a single port as a number and a range as "first-last"."""
    found = _PORTS.fullmatch(str(given)) if isinstance(given, int | str) and not isinstance(given, bool) else None
    if found is None and str(given).lower() in _EVERYTHING:
        raise ValueError(f"{given!r} is not a port number or a port range; for all ports, write 1-65535")
    if found is None:
        raise ValueError(f"{given!r} is not a port number or a port range, e.g. 443 or 8000-8100")
    first, last = int(found[1]), int(found[2] or found[1])
    if not (1 <= first <= 65535 and 1 <= last <= 65535):
        raise ValueError(f"{given}: port numbers must be between 1 and 65535")
    if last < first and ":" in str(given):
        raise ValueError(f"the port range {given} ends before it starts; a rule cannot map one port to another")
    if last < first:
        raise ValueError(f"the port range {given} ends before it starts; write {last}-{first}")
    return first if first == last else f"{first}-{last}"


def _checked_range(text: str) -> str:
    parse_range(text)
    return text


Address = Annotated[str, AfterValidator(_checked_address), Field(examples=["192.168.1.10"])]
Cidr = Annotated[str, AfterValidator(_checked_subnet), Field(examples=["192.168.1.0/24"])]
Destination = Annotated[
    str, AfterValidator(_checked_destination), Field(examples=["10.20.0.0/16", "0.0.0.0/0", "2001:db8:7::/48"])
]
Hop = Annotated[str, AfterValidator(_checked_hop), Field(examples=["192.168.1.10", "2001:db8:1::10"])]
PoolRange = Annotated[str, AfterValidator(_checked_range), Field(examples=["172.16.0.100-172.16.0.199"])]
Address6 = Annotated[str, AfterValidator(parse_address6), Field(examples=["2001:db8::10"])]
NextHop6 = Annotated[str, AfterValidator(parse_next_hop6), Field(examples=["fe80::1", "2001:db8::fe"])]
Cidr6 = Annotated[str, AfterValidator(parse_prefix6), Field(examples=["2001:db8:1::/64"])]
L4Port = Annotated[int, Field(ge=1, le=65535)]
Mac = Annotated[str, AfterValidator(parse_mac), Field(examples=["0a:00:00:00:00:01"])]
Peers = Annotated[str, AfterValidator(_checked_peers), Field(examples=["10.0.0.0/8", "192.0.2.7/32", "2001:db8::/32"])]
"""The remote side of a security group rule: an IPv4 or IPv6 network in CIDR notation, or a single address."""
L4Ports = Annotated[
    int | str,
    PlainValidator(_checked_ports),
    WithJsonSchema(
        {
            "anyOf": [
                {"type": "integer", "minimum": 1, "maximum": 65535},
                {"type": "string", "pattern": f"^{_PORTS.pattern}$"},
            ],
            "examples": [443, "8000-8100"],
        }
    ),
]
"""A TCP or UDP port, or a range of ports."""
