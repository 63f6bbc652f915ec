"""Detects whether dpkg(1) or rpm(8) has started to upgrade this host's packages and has not finished."""

import errno
import os
import re
from functools import lru_cache
from pathlib import Path

STATUS = Path("/var/lib/dpkg/status")
CHANGES = Path("/var/lib/dpkg/updates")
"""Updates that dpkg has not merged into its status file; empty unless dpkg is running or was interrupted."""
RPM_LOCK = Path("/var/lib/rpm/.rpm.lock")
"""Held during a transaction. rpm keeps no record of one that was interrupted."""
_HALF = re.compile(rb"^Status: \S+ \S+ (half-|unpacked|triggers-)", re.MULTILINE)


def are_half_upgraded() -> bool:
    """Whether any package is partly installed."""
    try:
        return any(CHANGES.iterdir()) or _is_half(STATUS, STATUS.stat().st_mtime_ns)
    except OSError:
        return _is_rpm_running()


def _is_rpm_running() -> bool:
    try:
        with RPM_LOCK.open("rb") as lock:
            os.lockf(lock.fileno(), os.F_TEST, 0)
    except OSError as error:
        return error.errno in (errno.EACCES, errno.EAGAIN)
    return False


@lru_cache(maxsize=1)
def _is_half(file: Path, _changed_ns: int) -> bool:
    return _HALF.search(file.read_bytes()) is not None
