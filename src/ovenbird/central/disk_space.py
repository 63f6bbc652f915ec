"""Whether a disk has room for a database's log."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from ovenbird.central.reserve import RESERVE_BYTES
from ovenbird.model.cluster import Database

LOW_WATER_BYTES = 4 << 20
"""A member whose disk has less room is ended, while its log is still whole."""
PROBE_BYTES = LOW_WATER_BYTES + len(Database) * RESERVE_BYTES
"""Room that must be there before it is started again."""


def is_nearly_full(directory: Path) -> bool:
    """Whether a member that writes there is to be ended."""
    return free_bytes(directory) < LOW_WATER_BYTES


def is_writable(directory: Path) -> bool:
    """Whether there is room here and a file can be written that reaches the disk."""
    if free_bytes(directory) < PROBE_BYTES:
        return False
    probe = directory / ".ovenbird-probe"
    try:
        with probe.open("wb") as file:
            file.write(bytes(1 << 16))
            file.flush()
            os.fsync(file.fileno())
    except OSError:
        return False
    finally:
        with suppress(OSError):
            probe.unlink()
    return True


def free_bytes(directory: Path) -> int:
    """Return how much may still be written there."""
    seen = os.statvfs(directory)
    return seen.f_bavail * seen.f_frsize
