"""Compares package and schema versions."""

from collections.abc import Mapping, Sequence

from ovenbird.model.errors import Refused
from ovenbird.model.problems import first_few

OLDEST_PEER = "0.2.0"
"""The oldest version of Ovenbird beside which this one works."""


def as_numbers(version: str) -> tuple[int, ...]:
    """Return a version as a comparable tuple, or () if it is not numeric."""
    parts = version.split(".")
    return tuple(int(part) for part in parts) if all(part.isascii() and part.isdigit() for part in parts) else ()


def release_of(version: str) -> str:
    """Return 23.03 for 23.03.1; "" for an invalid version."""
    return ".".join(version.split(".")[:2]) if len(as_numbers(version)) >= 2 else ""


def is_older(one: str, other: str) -> bool:
    """Whether a version is known to be older than another one."""
    return bool(one and other) and as_numbers(one) < as_numbers(other)


def is_too_old(versions: Mapping[str, str]) -> bool:
    """Whether a host that reports these versions is older than any beside which this version works."""
    return is_older(versions.get("ovenbird", "").partition("+")[0], OLDEST_PEER)


def too_old_error(names: Sequence[str]) -> Refused:
    """Return the refusal to work beside such hosts."""
    return Refused(
        f"{first_few(names)} must be upgraded to Ovenbird {OLDEST_PEER} first; nothing was changed",
        code="older_hosts",
        subject=names[0],
        hint=f"install version {OLDEST_PEER} on every host, including this one, and then this version again",
    )
