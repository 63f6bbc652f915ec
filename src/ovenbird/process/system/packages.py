"""Detects whether dpkg(1) has started to upgrade this host's packages and has not finished."""

from __future__ import annotations

import re
from functools import lru_cache
from pathlib import Path

STATUS = Path("/var/lib/dpkg/status")
CHANGES = Path("/var/lib/dpkg/updates")
"""Updates that dpkg has not merged into its status file; empty unless dpkg is running or was interrupted."""
_HALF = re.compile(rb"^Status: \S+ \S+ (half-|unpacked|triggers-)", re.MULTILINE)


def are_half_upgraded() -> bool:
    """Whether any package is partly installed; False on hosts without dpkg."""
    try:
        return any(CHANGES.iterdir()) or _is_half(STATUS, STATUS.stat().st_mtime_ns)
    except OSError:
        return False


@lru_cache(maxsize=1)
def _is_half(file: Path, _changed_ns: int) -> bool:
    return _HALF.search(file.read_bytes()) is not None
