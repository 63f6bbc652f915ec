"""Detects hung daemons. A hung daemon keeps its pid, its sockets and, in the case of ovn-controller, its flows.

A daemon is hung if it is stopped, or if it neither responds on its control socket nor uses CPU time. One that uses or
waits for CPU time without responding is busy, not hung: a large recomputation takes seconds, and a restart would only
repeat it. This module must never kill any process other than the one that it checked.
"""

from __future__ import annotations

import os
import signal
from dataclasses import dataclass

from ovenbird.model.reports.facts import CheckResult, State
from ovenbird.ovsdb import OvsdbError
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.daemon import DaemonSpec, Running

TRIES = 3
"""Consecutive checks without a response or CPU use after which a daemon counts as hung."""
TRIES_STOPPED = 2
"""The same for a process in the stopped state."""
RESPONSE_TIMEOUT_S = 0.5
MAX_BUSY_CHECKS = 30
"""A daemon that uses CPU time without responding for this many checks is reported as failed."""
_RUNNABLE = "R"


@dataclass(slots=True)
class _CheckState:
    running: Running
    ticks: int
    """CPU time used, in clock ticks."""
    silent: int = 0
    idle: int = 0


class HangDetector:
    """Checks one daemon repeatedly."""

    def __init__(self, spec: DaemonSpec) -> None:
        self.spec = spec
        self._last: _CheckState | None = None

    async def check(self) -> CheckResult:
        """Check the daemon once; this takes at most half a second."""
        running = daemon.find(self.spec)
        if running is None:
            self._last = None
            return CheckResult(State.BAD, "it is not running")
        state, ticks = _process(running)
        last = self._last if self._last is not None and self._last.running == running else _CheckState(running, ticks)
        self._last = last
        if state in "Tt":
            last.silent += 1
            last.idle += 1
            return self._unresponsive(last, "stopped", TRIES_STOPPED)
        try:
            await daemon.appctl(self.spec, "version", timeout_s=RESPONSE_TIMEOUT_S)
        except (OvsdbError, OSError):
            state, now = _process(running)
            last.silent += 1
            last.idle = last.idle + 1 if now == last.ticks and state != _RUNNABLE else 0
            last.ticks = now
            return self._unresponsive(last, "no response on its control socket", TRIES)
        self._last = _CheckState(running, ticks)
        return CheckResult(State.OK)

    @property
    def hung(self) -> Running | None:
        """The process if it is hung, that is, it has neither responded nor used CPU time."""
        last = self._last
        if last is None:
            return None
        enough = TRIES_STOPPED if _process(last.running)[0] in "Tt" else TRIES
        return last.running if last.idle >= enough else None

    def kill_if_hung(self) -> bool:
        """Kill the process if it is hung, so that its supervisor restarts it. Return whether it was killed."""
        hung = self.hung
        if hung is None or repair_pause.is_active:
            return False
        try:
            fd = os.pidfd_open(hung.pid)
        except ProcessLookupError:
            return False
        try:
            now = daemon.process_of(hung.pid)
            if now is None or now.started != hung.started:
                return False
            signal.pidfd_send_signal(fd, signal.SIGKILL)
        except ProcessLookupError:
            return False
        finally:
            os.close(fd)
        return True

    @staticmethod
    def _unresponsive(last: _CheckState, what: str, tries: int) -> CheckResult:
        if last.idle >= tries:
            return CheckResult(State.BAD, f"it is hung: {what}, pid {last.running.pid}")
        if last.silent >= MAX_BUSY_CHECKS:
            return CheckResult(State.BAD, f"it has been too busy to respond for a long time, pid {last.running.pid}")
        return CheckResult(State.UNKNOWN, what)


def _process(running: Running) -> tuple[str, int]:
    """Return the state letter and CPU time of a process (proc(5), stat fields 3, 14 and 15)."""
    try:
        stat = daemon.read_small_file(f"/proc/{running.pid}/stat")
    except OSError:
        return "X", 0
    fields = stat.rpartition(")")[2].split()
    return fields[0], int(fields[11]) + int(fields[12])
