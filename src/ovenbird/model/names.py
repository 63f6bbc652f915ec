"""Validation of the names of objects, hosts and clusters, and of DNS domains."""

from __future__ import annotations

import re
from typing import Annotated

from pydantic import AfterValidator, Field

NAME_PATTERN = r"^[a-z0-9]([a-z0-9.-]{0,61}[a-z0-9])?$"
Name = Annotated[str, Field(pattern=NAME_PATTERN)]
_LABEL = "[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?"
_DOMAIN = re.compile(rf"{_LABEL}(\.{_LABEL})*")
_MAX_DOMAIN_LENGTH = 189
"""A port name of 63 characters and a dot bring this to the limit of 253 (RFC 1035 section 2.3.4)."""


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
