"""The disks that hold the databases: free space and write latency."""

import asyncio
import os
import time
from collections import deque
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from ovenbird.model.cluster import Database
from ovenbird.model.reports.facts import DISK_STALLED, Withheld
from ovenbird.process.agent_state import stalled_disks
from ovenbird.process.system.reserve import RESERVE_BYTES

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


CHECK_INTERVAL_S, STALLED_S = 10.0, 10.0
SLOW_S = 0.5
"""If every small write takes this long, Raft leaders lose their leadership."""
SAMPLES = 3
SPARE_BYTES = 64 << 20
MIB = 1 << 20


class Disks:
    """Monitors the directories of some files. `run` measures, and `troubles` returns the problems.

    Values are reported in coarse steps, because every change of a host report is a database write.
    """

    def __init__(self, files: Collection[Path]) -> None:
        self._files = tuple(files)
        self._took_s = {file.parent: deque[float](maxlen=SAMPLES) for file in files}

    async def run(self) -> None:
        """Periodically time a small write to each disk, until cancelled."""
        while True:
            for directory, took_s in self._took_s.items():
                with suppress(OSError):  # the disk is full, which `troubles` reports
                    took_s.append(await _watched_write_s(directory))
            await asyncio.sleep(CHECK_INTERVAL_S)

    def troubles(self) -> dict[str, str]:
        """Return the problems by directory."""
        found = dict(stalled_disks)
        for directory, took_s in () if found else self._took_s.items():  # even stat(2) can block then
            with suppress(OSError):
                if text := self._space_problem(directory) or _latency_problem(took_s):
                    found[str(directory)] = text
        return found

    def _space_problem(self, directory: Path) -> str:
        """Check the free space. Compaction writes a new file next to the old one, so both must fit, with a margin."""
        sizes = [file.stat().st_size for file in self._files if file.parent == directory and file.exists()]
        free, needed = free_bytes(directory), 2 * sum(sizes) + SPARE_BYTES
        if free >= needed:
            return ""
        return f"less than {2 ** (free // MIB).bit_length()} MiB free, {2 ** (needed // MIB).bit_length()} MiB needed"


def _latency_problem(took_s: Collection[float]) -> str:
    is_slow = len(took_s) == SAMPLES and min(took_s) >= SLOW_S
    return f"each write takes more than {1000 * SLOW_S:.0f} ms" if is_slow else ""


async def _watched_write_s(directory: Path) -> float:
    timer = asyncio.get_running_loop().call_later(STALLED_S, stalled_disks.setdefault, str(directory), DISK_STALLED)
    try:
        return await asyncio.to_thread(_time_write_s, directory)
    finally:
        timer.cancel()
        stalled_disks.pop(str(directory), None)


def _time_write_s(directory: Path) -> float:
    """Return how long a small write takes to reach the disk."""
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
