"""Checks whether a daemon works, and kills it when the repair policy says so. Its supervisor then starts another.

A request stays pending until it is answered, so a delay of this process cannot make a daemon look silent. This module
must never kill any process other than the one that it checked.
"""

import asyncio
import logging
import os
import signal
import socket
import time
import weakref
from contextlib import suppress
from pathlib import Path

from ovenbird.model.reports.facts import CheckResult, State
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.repairs.activity import Activity, Liveness, Sample, observe
from ovenbird.plan.repairs.policy import HUNG_AND_BLOCKING
from ovenbird.process import syscalls
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.daemon import DaemonSpec, Running
from ovenbird.process.daemons.repairs import repairs
from ovenbird.process.procfs import main_ticks, thread_states
from ovenbird.process.waiting import wait_event

DAEMON_KILLED = "daemon.hung_killed"
KILLED_EVENTS = {"ovn-northd": "northd.hung_ended", "ovn-controller": "fitness.hung_controller_ended"}
RESPONSE_TIMEOUT_S = 0.5
URGENT_POLL_S, POLL_S, SILENT_POLL_S = 1.0, 5.0, 0.2
CURRENT_S = 2.0
"""An older check may have been of the daemon's predecessor."""
_NOT_SILENT = Activity.RESPONDS, Activity.UNREACHABLE
_REQUEST = b'{"id":0,"method":"version","params":[]}'

_log = logging.getLogger(__name__)
_detectors: weakref.WeakValueDictionary[Path, HangDetector] = weakref.WeakValueDictionary()


def liveness_of(spec: DaemonSpec) -> Liveness:
    """Return what the last check of a daemon has found."""
    detector = _detectors.get(spec.pidfile)
    return detector.liveness if detector is not None else Liveness()


def is_silent(spec: DaemonSpec) -> bool:
    """Return whether a daemon has not answered the request of its detector, so that no other needs to be sent.

    An abandoned request stays in the daemon's queue. The daemon accepts ten in each iteration, so many would delay
    the commands that matter.
    """
    liveness = liveness_of(spec)
    return liveness.activity not in _NOT_SILENT and time.monotonic() - liveness.at_s < CURRENT_S


async def reply_of(spec: DaemonSpec, command: str, timeout_s: float) -> str | None:
    """Return a daemon's reply to a query, or None if there is none. A silent daemon is not asked."""
    if is_silent(spec):
        return None
    try:
        return (await daemon.appctl(spec, command, timeout_s=timeout_s)).strip()
    except OvsdbError, OSError:
        return None


def detector_of(spec: DaemonSpec) -> HangDetector:
    """Return the detector that all tasks share for a daemon."""
    detector = _detectors.get(spec.pidfile)
    if detector is None or detector.loop is not asyncio.get_running_loop():  # a reloaded agent has a new loop
        detector = _detectors[spec.pidfile] = HangDetector(spec)
    return detector


class _Request:
    """A request on a control socket. BIRD greets each connection without one."""

    def __init__(self, spec: DaemonSpec, running: Running) -> None:
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        weakref.finalize(self, self._socket.close)
        self.error: OSError | None = None
        try:
            self._socket.connect(spec.control.replace("{pid}", str(running.pid)))
            self._socket.send(_REQUEST if spec.is_ovs else spec.liveness_request)
        except OSError as error:
            self.error = error.with_traceback(None)

    async def wait(self, timeout_s: float) -> None:
        if self.error is None:
            loop, readable = asyncio.get_running_loop(), asyncio.Event()
            loop.add_reader(self._socket.fileno(), readable.set)
            try:
                await wait_event(readable, timeout_s)
            finally:
                loop.remove_reader(self._socket.fileno())

    def is_answered(self) -> bool | None:
        if self.error is not None:
            return False if isinstance(self.error, BlockingIOError) else None  # its backlog is full
        try:
            return bool(self._socket.recv(4096)) or None
        except OSError as error:
            return False if isinstance(error, BlockingIOError) else None


class HangDetector:
    """Checks one daemon."""

    def __init__(self, spec: DaemonSpec) -> None:
        self.spec = spec
        self.loop = asyncio.get_running_loop()
        self.liveness = Liveness()
        self._running: Running | None = None
        self._killed: Running | None = None
        self._request: _Request | None = None
        self._lock = asyncio.Lock()

    async def run(self) -> None:
        """Check the daemon whenever no other task has, until cancelled."""
        while True:
            poll_s = URGENT_POLL_S if self.spec.if_hung is HUNG_AND_BLOCKING else POLL_S
            checked_s = self.liveness.at_s
            await asyncio.sleep(poll_s if self.liveness.activity in _NOT_SILENT else SILENT_POLL_S)
            if self.liveness.at_s == checked_s and not self._lock.locked():
                await self.check()

    async def check(self) -> CheckResult:
        """Check the daemon once, in about half a second. A daemon that is only slow never fails the check."""
        async with self._lock:
            if (running := daemon.find(self.spec)) != self._running:
                self._running, self._request, self.liveness = running, None, Liveness()
            if running is None:
                return CheckResult(State.BAD, "it is not running")
            now = self.liveness = observe(self.liveness, await self._sample(running))
            evidence = f"it is hung: {now.activity.value}, pid {running.pid}"
            if running != self._killed and await repairs.allows(self.spec.if_hung, self.spec, now.idle_s, now):
                self._killed = running
                _kill(running)
                event = KILLED_EVENTS.get(self.spec.name, DAEMON_KILLED)
                _log.warning(event, extra={"daemon": self.spec.name, "evidence": evidence})
        if now.activity is Activity.RESPONDS:
            return CheckResult(State.OK)
        return CheckResult(State.BAD, evidence) if now.is_hung else CheckResult(State.UNKNOWN, now.activity.value)

    async def _sample(self, running: Running) -> Sample:
        request, self._request = self._request or _Request(self.spec, running), None
        await request.wait(0 if self.liveness.activity is Activity.STOPPED else RESPONSE_TIMEOUT_S)
        if request.is_answered():
            return Sample(at_s=time.monotonic(), has_responded=True)
        states, ticks = thread_states(running.pid) or "X", main_ticks(running.pid)
        if (has_responded := request.is_answered()) is False and request.error is None:
            self._request = request
        return Sample(at_s=time.monotonic(), has_responded=has_responded, states=states, ticks=ticks)


def _kill(running: Running) -> None:
    with suppress(ProcessLookupError):
        fd = syscalls.pidfd_open(running.pid)
        try:
            if (now := daemon.process_of(running.pid)) is not None and now.started == running.started:
                syscalls.pidfd_send_signal(fd, signal.SIGKILL)
        finally:
            os.close(fd)
