"""JSON that another process has written, read so that nothing in it can stop its reader, nor mislead it.

A host's facts come from its agent, which may be of another version, or ill. Whatever nobody could work with is left
out, as if it had not been written, and the rest counts. This module must never know what the values mean.
"""

from __future__ import annotations

import json
import re
from typing import Any

MAX_DEPTH = 16
"""Levels of objects and lists; what lies deeper is left out."""
MAX_NUMBER = 2**53
"""Greater numbers are not exact to other readers of JSON."""
_SURROGATE = re.compile("[\ud800-\udfff]")
"""JSON can write halves of a character, which no file, terminal or database takes."""
_DROPPED = object()


def read_object(text: str) -> dict[str, Any]:
    """Return the JSON object in a text; empty if there is none."""
    try:
        value = json.loads(text)
    except (ValueError, RecursionError):
        return {}
    return _sanitize(value, MAX_DEPTH) if isinstance(value, dict) else {}


def as_natural(value: object) -> int | None:
    """Return a whole number from 0 on; None for anything else."""
    return value if isinstance(value, int) and not isinstance(value, bool) and value >= 0 else None


def as_timestamp(value: object) -> float | None:
    """Return a time, whole or not; None for anything else."""
    return float(value) if isinstance(value, int | float) and not isinstance(value, bool) and value >= 0 else None


def _sanitize(value: Any, levels: int) -> Any:
    """Return a value without what is of no use in it; `_NOTHING` if it is of no use itself."""
    if isinstance(value, str):
        return _SURROGATE.sub("\ufffd", value)
    if isinstance(value, dict):
        pairs = ((_sanitize(key, 0), _sanitize(each, levels - 1)) for key, each in value.items())
        return {key: each for key, each in pairs if each is not _DROPPED} if levels else _DROPPED
    if isinstance(value, list):
        items = (_sanitize(each, levels - 1) for each in value)
        return [each for each in items if each is not _DROPPED] if levels else _DROPPED
    if isinstance(value, int | float):
        return value if -MAX_NUMBER <= value <= MAX_NUMBER else _DROPPED  # NaN is on neither side
    return value
