"""Ensures one agent per host with a locked pid file, as OVS daemons do. The kernel releases the lock on any exit."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from ovenbird.model.errors import Refused


def is_agent_running(path: Path) -> bool:
    """Whether another process holds the lock. The agent must not call this: closing the file releases its lock."""
    try:
        with path.open("rb") as file:
            try:
                os.lockf(file.fileno(), os.F_TEST, 0)
            except OSError:
                return True
    except OSError:
        return False
    return False


@contextmanager
def agent_lock(path: Path) -> Iterator[None]:
    """Hold the lock. Raises `Refused` with the pid of the agent that already holds it."""
    path.parent.mkdir(parents=True, exist_ok=True)
    fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
    try:
        try:
            fcntl.lockf(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            holder = os.read(fd, 20).decode(errors="replace").strip()
            raise Refused(
                f"an agent is already running on this host (pid {holder or 'unknown'})",
                code="agent_runs",
                subject=str(path),
                hint="stop that agent first; the daemons keep running",
            ) from None
        os.ftruncate(fd, 0)
        os.pwrite(fd, f"{os.getpid()}\n".encode(), 0)
        yield
    finally:
        os.close(fd)
