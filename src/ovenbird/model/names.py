"""Validation of the names of objects, hosts, clusters and physical networks, and of DNS domains."""

import re
from typing import Annotated

from pydantic import AfterValidator, Field

NAME_PATTERN = r"^[a-z0-9]([a-z0-9.-]{0,61}[a-z0-9])?$"
Name = Annotated[str, Field(pattern=NAME_PATTERN)]
VLAN_SUFFIX = "_vlans"
"""Appended to the name of a physical network for its VLAN Networks."""
_PHYSNET = re.compile(r"[A-Za-z0-9]([A-Za-z0-9_.-]{0,61}[A-Za-z0-9])?")
_LABEL = "[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?"
_DOMAIN = re.compile(rf"{_LABEL}(\.{_LABEL})*")
_MAX_DOMAIN_LENGTH = 189
"""A port name of 63 characters and a dot bring this to the limit of 253 (RFC 1035 section 2.3.4)."""


def _checked_physnet(text: str) -> str:
    if not _PHYSNET.fullmatch(text):
        raise ValueError(
            f"{text!r} is not a valid name for a physical network; use 1 to 63 letters, digits, '_', '-' and '.', "
            "with a letter or digit at both ends"
        )
    if text.endswith(VLAN_SUFFIX):
        raise ValueError(f"{text!r} cannot be the name of a physical network: the suffix {VLAN_SUFFIX} is reserved")
    return text


Physnet = Annotated[str, AfterValidator(_checked_physnet)]
"""The name of a physical network. It is case-sensitive, and may be chosen by another system: UPLINK, physnet_1."""


def _checked_domain(text: str) -> str:
    if len(text) > _MAX_DOMAIN_LENGTH:
        raise ValueError(
            f"the domain is too long: {len(text)} characters; the limit is {_MAX_DOMAIN_LENGTH}, which leaves "
            "space for port names"
        )
    if not _DOMAIN.fullmatch(text):
        raise ValueError(
            f"{text!r} is not a valid domain; use labels of a-z, 0-9 and '-' separated by dots, e.g. blue.example"
        )
    return text


Domain = Annotated[str, AfterValidator(_checked_domain), Field(examples=["blue.example"])]
"""The DNS domain of a network's workloads."""
