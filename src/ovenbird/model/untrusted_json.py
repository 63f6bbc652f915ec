"""Parses JSON from another process so that no content can crash or mislead the reader.

A host report may come from an agent of another version or from a faulty one. Unusable values are dropped as if they
were absent, and the rest is kept. This module does not know what the values mean.
"""

import json
import re
from typing import Any

MAX_DEPTH = 16
"""Maximum nesting of objects and lists. Anything deeper is dropped."""
MAX_NUMBER = 2**53
"""Other JSON parsers cannot represent larger numbers exactly."""
_SURROGATE = re.compile("[\ud800-\udfff]")
"""JSON can encode lone surrogates, which no file, terminal or database accepts."""
_DROPPED = object()


def read_object(text: str) -> dict[str, Any]:
    """Parse a JSON object. Return an empty dict if the text is not one."""
    try:
        value = json.loads(text)
    except ValueError, RecursionError:
        return {}
    return _sanitize(value, MAX_DEPTH) if isinstance(value, dict) else {}


def as_natural(value: object) -> int | None:
    """Return the value if it is a non-negative integer, otherwise None."""
    return value if isinstance(value, int) and not isinstance(value, bool) and value >= 0 else None


def as_timestamp(value: object) -> float | None:
    """Return the value as a float if it is a non-negative number, otherwise None."""
    return float(value) if isinstance(value, int | float) and not isinstance(value, bool) and value >= 0 else None


def _sanitize(value: Any, levels: int) -> Any:
    """Return a value without its unusable parts, or `_DROPPED` if the value itself is unusable."""
    if isinstance(value, str):
        return _SURROGATE.sub("\ufffd", value)
    if isinstance(value, dict):
        pairs = ((_sanitize(key, 0), _sanitize(each, levels - 1)) for key, each in value.items())
        return {key: each for key, each in pairs if each is not _DROPPED} if levels else _DROPPED
    if isinstance(value, list):
        items = (_sanitize(each, levels - 1) for each in value)
        return [each for each in items if each is not _DROPPED] if levels else _DROPPED
    if isinstance(value, int | float):
        return value if -MAX_NUMBER <= value <= MAX_NUMBER else _DROPPED  # NaN fails both comparisons
    return value
