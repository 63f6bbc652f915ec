"""Preallocates disk blocks past the end of an OVSDB file, so that it stays writable on a suddenly full disk.

OVS 3.1.0 records commits of Raft entries that it failed to write, and such a log can never be opened again. Polling the
free space is not enough, because a write can come before the next check and must still succeed. This module must
never change the content or the size of the file.
"""

import logging
import time
from pathlib import Path

from ovenbird.model.errors import OvenbirdError
from ovenbird.process.command import run

DATABASE_UNRESERVED = "database.unreserved"
RESERVE_BYTES = 4 << 20
MIN_BYTES = 2 << 20
"""The reserve is refilled when less than this is left."""
RETRY_S = 60.0
BLOCK_BYTES = 512
"""Unit of st_blocks (stat(2))."""

_log = logging.getLogger(__name__)


class Reserve:
    """The reserve of one file. Writes consume it. A compaction frees it, and so does a server's first write."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._not_before_s = 0.0
        self._warned = False

    async def refill(self) -> None:
        """Refill the reserve if it is low. If the file system cannot do that, log one warning and continue without."""
        if time.monotonic() < self._not_before_s:
            return
        try:
            seen = self._file.stat()
            if seen.st_blocks * BLOCK_BYTES - seen.st_size >= MIN_BYTES:
                return
            place = ("--offset", str(seen.st_size), "--length", str(RESERVE_BYTES))
            await run("fallocate", "--keep-size", *place, str(self._file))
        except (OSError, OvenbirdError) as error:
            self._not_before_s = time.monotonic() + RETRY_S
            if not self._warned:
                _log.warning(DATABASE_UNRESERVED, extra={"file": str(self._file), "why": str(error)})
            self._warned = True
