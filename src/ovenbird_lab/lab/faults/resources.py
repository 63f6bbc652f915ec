"""CPU load on a node: busy-loop processes with normal priority.

No process may be left running: each exits after a timeout, and all can be found by a marker in their command line.
"""

from __future__ import annotations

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
    """Load the CPUs with busy-loop processes; healing kills them."""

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
