"""The IP protocols that a security group rule can name, and the field type that normalizes them."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Annotated, Any

from pydantic import PlainValidator, WithJsonSchema

PROTOCOL_NUMBERS: Mapping[str, int] = {
    "icmpv4": 1,
    "igmp": 2,
    "ipip": 4,
    "tcp": 6,
    "udp": 17,
    "gre": 47,
    "esp": 50,
    "ah": 51,
    "icmpv6": 58,
    "ospf": 89,
    "pim": 103,
    "vrrp": 112,
    "l2tp": 115,
    "sctp": 132,
}
"""From the IANA registry of protocol numbers. The names are stored, so a number must not get a name later."""
WITH_PORTS = ("tcp", "udp", "sctp")
WITH_TYPES = ("icmp", "icmpv4", "icmpv6")

_NAMES = ("any", "icmp", *PROTOCOL_NUMBERS)
_ALIASES = {"all": "any", "icmp4": "icmpv4", "icmp6": "icmpv6", "ipv6-icmp": "icmpv6"}
_BY_NUMBER = {number: name for name, number in PROTOCOL_NUMBERS.items()}
_EXTENSION_HEADERS = (43, 44, 60)
"""Open vSwitch skips these IPv6 headers and matches the protocol that follows them."""


def protocol_number(protocol: str) -> int:
    """Return the number of a normalized protocol other than "any" and "icmp"."""
    return PROTOCOL_NUMBERS.get(protocol) or int(protocol)


def _checked_protocol(given: Any) -> str:
    """Return the protocol's lowercase name, or its number as text if it has no name."""
    text = str(given).lower() if type(given) in (str, int) else ""
    if (name := _ALIASES.get(text, text)) in _NAMES:
        return name
    if not re.fullmatch("-?[0-9]{1,9}", text):
        what = repr(given) if text else "the value"
        raise ValueError(f"{what} is not an IP protocol; write a number from 1 to 255, or one of {', '.join(_NAMES)}")
    number = int(text)
    if not 1 <= number <= 255:
        raise ValueError(f"protocol numbers must be between 1 and 255, not {number}; for all protocols, write any")
    if number in _EXTENSION_HEADERS:
        raise ValueError(f"{number} is an IPv6 extension header; name the protocol that follows it")
    return _BY_NUMBER.get(number, str(number))


def _in_any_case(word: str) -> str:
    return "".join(f"[{each}{each.upper()}]" if each.isalpha() else each for each in word)


IpProtocol = Annotated[
    str,
    PlainValidator(_checked_protocol),
    WithJsonSchema(
        {
            "anyOf": [
                {"enum": list(_NAMES)},
                {"type": "integer", "minimum": 1, "maximum": 255},
                {"type": "string", "pattern": f"^([0-9]{{1,3}}|{'|'.join(map(_in_any_case, (*_NAMES, *_ALIASES)))})$"},
            ]
        }
    ),
]
