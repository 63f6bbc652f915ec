"""A node that runs out of CPU time or of disk space."""

import contextlib
import errno
import os
import signal
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from ovenbird_lab.lab.faults.fault import Fault
from ovenbird_lab.lab.process import Process

MARK = "ovenbird-cpu-load"
LONGEST_S = 300
START_TIMEOUT_S = 10.0


@dataclass(kw_only=True)
class CpuLoad(Fault):
    """Load the CPUs with busy-loop processes; healing kills them.

    No process may be left running: each exits after a timeout, and all can be found by a marker in their command line.
    """

    kind: ClassVar[str] = "cpu-load"
    stored: ClassVar[tuple[str, ...]] = ("node", "processes")
    node: str
    processes: int = 2

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"{self.processes} busy processes on {self.node}"

    def available(self) -> str | None:
        """Refuse if the node is already under this load."""
        return "the node is already under load" if self._running() else None

    def act(self) -> None:
        """Start the processes, each in its own session so that nothing waits for it."""
        busy = f"setsid timeout {LONGEST_S} sh -c ': {MARK}; while :; do :; done' < /dev/null > /dev/null 2>&1 &"
        words = ["sh", "-c", busy * self.processes]
        self.lab.node(self.node).run(words, timeout_s=START_TIMEOUT_S).checked(subject=self.node)

    def took_effect(self) -> bool:
        """Return whether all processes are running."""
        return len(self._running()) >= self.processes

    def undo(self) -> None:
        """Kill the processes and wait until they are gone, because the same fault may follow immediately."""
        running = self._running()
        for process in running:
            process.signal(signal.SIGKILL)
        for process in running:
            process.wait_gone(timeout_s=START_TIMEOUT_S)

    def _running(self) -> list[Process]:
        return [process for process in self.lab.node(self.node).processes() if _is_marked(process)]


def _is_marked(process: Process) -> bool:
    try:
        return MARK.encode() in Path(f"/proc/{process.pid}/cmdline").read_bytes()
    except OSError:
        return False


DATABASE_DIRECTORIES = ("/var/lib/ovn", "/var/lib/ovenbird")
_FILLER = "/var/lib/.filler"
_SMALLEST = 4096


@dataclass(kw_only=True)
class DiskFull(Fault):
    """Completely fill the file system that holds a node's databases.

    The databases of a central node are on a small dedicated file system (`lab.boot`), which is filled with one file.
    """

    kind: ClassVar[str] = "disk-full"
    stored: ClassVar[tuple[str, ...]] = ("node",)
    node: str

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"full disk on {self.node}"

    def available(self) -> str | None:
        """Refuse if the databases are not on a dedicated file system."""
        node = self.lab.node(self.node)
        if not node.is_up:
            return "the node is off"
        if node.path("/var/lib").stat().st_dev == node.directory.stat().st_dev:
            return (
                "its databases are on the host's own file system (only central nodes have a separate one, and "
                "only if loop devices work)"
            )
        return "it is already full" if self.took_effect() else None

    def act(self) -> None:
        """Allocate all free blocks without writing them."""
        with self._path(_FILLER).open("ab") as filler:
            size = 1 << 30
            while size >= _SMALLEST:
                try:
                    os.posix_fallocate(filler.fileno(), os.fstat(filler.fileno()).st_size, size)
                except OSError as error:
                    if error.errno not in (errno.ENOSPC, errno.EFBIG):
                        raise
                    size //= 2

    def took_effect(self) -> bool:
        """Return whether writing a new block fails in every database directory."""
        return all(self._is_full(directory) for directory in DATABASE_DIRECTORIES)

    def undo(self) -> None:
        """Free the disk space."""
        self._path(_FILLER).unlink(missing_ok=True)

    def _path(self, inside: str) -> Path:
        return self.lab.node(self.node).path(inside)

    def _is_full(self, directory: str) -> bool:
        trial = self._path(f"{directory}/.trial")
        try:
            with trial.open("wb", buffering=0) as file:
                file.write(b"\0" * _SMALLEST)
                os.fsync(file.fileno())
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
            return True
        finally:
            with contextlib.suppress(FileNotFoundError):
                trial.unlink()
        return False
