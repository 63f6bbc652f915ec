"""A clock jump on one host: the agent and the daemons that it starts see a shifted wall-clock time.

The agent is restarted with libfaketime (Debian package libfaketime) preloaded. Monotonic timers are unaffected, as when
a real clock is set. This module must not change the machine's clock.
"""

import json
import signal
import time
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import ClassVar

from ovenbird.model.errors import Timeout, UserError
from ovenbird_lab.lab.faults.fault import Fault
from ovenbird_lab.lab.node import start_agent
from ovenbird_lab.lab.process import Process

_LIBRARY = "*/faketime/libfaketimeMT.so.1"
_END_TIMEOUT_S = 10.0


def library(root: Path = Path("/usr/lib")) -> Path | None:
    """Return the path of libfaketime, or None if it is not installed."""
    return next(iter(sorted(root.glob(_LIBRARY))), None)


@dataclass(kw_only=True)
class ClockJump(Fault):
    """Shift the wall clock of a node's agent and of every daemon that it starts afterwards."""

    kind: ClassVar[str] = "clock-jump"
    stored: ClassVar[tuple[str, ...]] = ("node", "offset_s")
    node: str
    offset_s: int = 3600

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"clock jump of {self.offset_s:+d} s for the agent on {self.node}"

    def available(self) -> str | None:
        """Refuse if libfaketime is not installed or the agent is not running."""
        if self.offset_s == 0:
            raise UserError("the clock offset must not be 0 s", subject=self.node)
        self.lab.node(self.node).daemon("agent")
        return None if library() else "it requires the Debian package libfaketime"

    def act(self) -> None:
        """Restart the agent with libfaketime preloaded."""
        node, path = self.lab.node(self.node), library()
        assert path is not None
        self._end(node.daemon("agent"))
        start_agent(
            node,
            variables={
                "LD_PRELOAD": str(path),
                "FAKETIME": f"{self.offset_s:+d}",
                "FAKETIME_DONT_FAKE_MONOTONIC": "1",
                # Its default shifts the deadlines of threads that wait for the GIL, so that they spin or hang.
                "FAKETIME_FORCE_MONOTONIC_FIX": "0",
            },
        )

    def took_effect(self) -> bool:
        """Return whether the agent's log timestamps show the shifted time."""
        node = self.lab.node(self.node)
        agent, log = node.pids().get("agent"), node.logs().get("agent")
        if agent is None or log is None or not _is_marked(agent):
            return False
        last = log.read_text(errors="replace").rstrip().rpartition("\n")[2]
        try:
            at_s = datetime.fromisoformat(json.loads(last)["at"]).timestamp()
        except ValueError, KeyError:
            return False
        return abs(at_s - time.time() - self.offset_s) < max(30.0, abs(self.offset_s) / 10)

    def undo(self) -> None:
        """Stop all processes with the shifted clock and start the agent, which restarts its daemons."""
        node = self.lab.node(self.node)
        if (agent := node.pids().get("agent")) and _is_marked(agent):  # first, or it would restart the others
            self._end(agent)
        for process in node.pids().values():
            if _is_marked(process):
                self._end(process)
        if node.is_up:
            start_agent(node)

    def _end(self, process: Process) -> None:
        for number in (signal.SIGTERM, signal.SIGKILL):
            process.signal(number)
            if process.wait_gone(timeout_s=_END_TIMEOUT_S):
                return
        raise Timeout(f"pid {process.pid} on {self.node} did not exit", subject=self.node)


def _is_marked(process: Process) -> bool:
    try:
        # Not its environment: the daemons of Open vSwitch overwrite that with their process title.
        return b"/libfaketime" in Path(f"/proc/{process.pid}/maps").read_bytes()
    except OSError:
        return False
