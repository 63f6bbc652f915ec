"""What a name may be, of any object, host or cluster."""

from __future__ import annotations

import re
from typing import Annotated

from pydantic import AfterValidator, Field

NAME_PATTERN = r"^[a-z0-9]([a-z0-9.-]{0,61}[a-z0-9])?$"
Name = Annotated[str, Field(pattern=NAME_PATTERN)]
_LABEL = "[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?"
_DOMAIN = re.compile(rf"{_LABEL}(\.{_LABEL})*")
_MAX_DOMAIN_LENGTH = 189
"""With a port's name of 63 characters and a dot before it, 253 (RFC 1035 section 2.3.4)."""


def _checked_domain(text: str) -> str:
    if len(text) > _MAX_DOMAIN_LENGTH:
        raise ValueError(
            f"a domain of {len(text)} characters is too long; {_MAX_DOMAIN_LENGTH} leave room for ports' names"
        )
    if not _DOMAIN.fullmatch(text):
        raise ValueError(
            f"{text!r} is no domain: write words of a-z, 0-9 and '-' with a dot between, e.g. blue.example"
        )
    return text


Domain = Annotated[str, AfterValidator(_checked_domain), Field(examples=["blue.example"])]
"""What stands behind the names of hosts."""
