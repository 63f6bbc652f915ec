"""Compares package and schema versions."""


def as_numbers(version: str) -> tuple[int, ...]:
    """Return a version as a comparable tuple, or () if it is not numeric."""
    parts = version.split(".")
    return tuple(int(part) for part in parts) if all(part.isascii() and part.isdigit() for part in parts) else ()


def is_older(one: str, other: str) -> bool:
    """Whether a version is known to be older than another one."""
    return bool(one and other) and as_numbers(one) < as_numbers(other)
