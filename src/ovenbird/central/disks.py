"""Whether the disks under a host's databases have room, and are quick enough: every change waits for a majority's.

What is told changes only by classes: each telling is a write to a database.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections import deque
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from ovenbird.central.disk_space import free_bytes

CHECK_INTERVAL_S = 20.0
SLOW_S = 0.5
"""A disk that needs as long for a small write, each time, costs leaders their place."""
SAMPLES = 3
SPARE_BYTES = 64 << 20
MIB = 1 << 20


class Disks:
    """The directories of some files. `run` measures, `troubles` tells."""

    def __init__(self, files: Collection[Path]) -> None:
        self._files = tuple(files)
        self._took_s = {file.parent: deque[float](maxlen=SAMPLES) for file in files}

    async def run(self) -> None:
        """Time a small write to each disk now and then, until cancelled."""
        while True:
            for directory, took_s in self._took_s.items():
                with suppress(OSError):  # no room, of which `troubles` tells
                    took_s.append(await asyncio.to_thread(_time_write_s, directory))
            await asyncio.sleep(CHECK_INTERVAL_S)

    def troubles(self) -> dict[str, str]:
        """Return what is wrong, by directory."""
        found = {}
        for directory, took_s in self._took_s.items():
            with suppress(OSError):
                if text := self._space_problem(directory) or _latency_problem(took_s):
                    found[str(directory)] = text
        return found

    def _space_problem(self, directory: Path) -> str:
        """Databases are compacted into new files beside the old ones: there must be room for both, and some more."""
        sizes = [file.stat().st_size for file in self._files if file.parent == directory and file.exists()]
        free, needed = free_bytes(directory), 2 * sum(sizes) + SPARE_BYTES
        if free >= needed:
            return ""
        return (
            f"less than {2 ** (free // MIB).bit_length()} MiB are free, {2 ** (needed // MIB).bit_length()} are needed"
        )


def _latency_problem(took_s: Collection[float]) -> str:
    is_slow = len(took_s) == SAMPLES and min(took_s) >= SLOW_S
    return f"each write takes more than {1000 * SLOW_S:.0f} ms" if is_slow else ""


def _time_write_s(directory: Path) -> float:
    """Return how long it takes until a small write has reached the disk."""
    probe = directory / ".ovenbird-speed"
    try:
        with probe.open("wb") as file:
            began_s = time.monotonic()
            file.write(bytes(4096))
            file.flush()
            os.fdatasync(file.fileno())
            return time.monotonic() - began_s
    finally:
        probe.unlink(missing_ok=True)
