"""Reads what processes are doing from /proc (proc(5)). A process that has exited has no threads."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path


def thread_states(pid: int) -> str:
    """Return the state letter of each thread, the main one first."""
    return "".join(fields[0] for thread in _threads(pid) if (fields := _stat(pid, thread)))


def main_ticks(pid: int) -> int:
    """Return the CPU time of the main thread in clock ticks."""
    return sum(map(int, _stat(pid, pid)[11:13]))


def with_descendants(pid: int) -> Iterator[int]:
    """Yield a process, its children, and so on."""
    yield pid
    for thread in _threads(pid):
        for child in _read(f"/proc/{pid}/task/{thread}/children").split():
            yield from with_descendants(int(child))


def describe(pid: int) -> str:
    """Return a process's program and what it has used so far."""
    cpu_s = main_ticks(pid) / os.sysconf("SC_CLK_TCK")
    memory_mb = sum(map(int, _stat(pid, pid)[21:22])) * os.sysconf("SC_PAGE_SIZE") / 1e6
    doing = "waits for its disk" if "D" in thread_states(pid) else "is working"
    return f"{_read(f'/proc/{pid}/comm').strip()} {doing} ({cpu_s:.0f} s of CPU time, {memory_mb:.0f} MB)"


def _threads(pid: int) -> list[int]:
    with suppress(OSError):
        return sorted((int(each.name) for each in Path(f"/proc/{pid}/task").iterdir()), key=lambda each: each != pid)
    return []


def _stat(pid: int, thread: int) -> list[str]:
    """Return the fields from the third."""
    return _read(f"/proc/{pid}/task/{thread}/stat").rpartition(")")[2].split()


def _read(path: str) -> str:
    with suppress(OSError):
        return Path(path).read_bytes().decode(errors="replace")
    return ""
