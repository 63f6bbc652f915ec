"""Checks whether a disk has enough free space for a database log."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from ovenbird.central.databases.reserve import RESERVE_BYTES
from ovenbird.model.cluster import Database
from ovenbird.model.reports.facts import Withheld

LOW_WATER_BYTES = 4 << 20
"""With less free space than this, a member is stopped while its log is still intact."""
PROBE_BYTES = LOW_WATER_BYTES + len(Database) * RESERVE_BYTES
"""Free space required before the member is started again."""


def is_nearly_full(directory: Path) -> bool:
    """Whether a member that writes to this directory must be stopped."""
    return free_bytes(directory) < LOW_WATER_BYTES


def is_writable(directory: Path) -> bool:
    """Whether the directory has enough free space and a test file can be written and synced."""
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


def no_room(directory: Path) -> Withheld:
    """Return why a member that cannot write to this directory stays stopped."""
    hint = f"free space in {directory} ({PROBE_BYTES >> 20} MiB needed), or repair its disk; the server then starts"
    return Withheld(why=f"{directory} is full or not writable", hint=hint)


def free_bytes(directory: Path) -> int:
    """Return the free space in a directory."""
    seen = os.statvfs(directory)
    return seen.f_bavail * seen.f_frsize
