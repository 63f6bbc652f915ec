"""Starts, finds, queries and stops one daemon of the OVS family.

Daemons are detached and watched by their own `--monitor`, so they outlive the agent. The monitor restarts a daemon
after SIGSEGV and similar signals, but not after SIGKILL (ovs daemon.man). A daemon is identified by its pid file *and*
by that pid's entry in /proc, because a pid file may name an unrelated process after a reboot. Whether a daemon should
run is decided in `supervisor.py`, not here.
"""

import asyncio
import math
import os
import re
from collections import deque
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from signal import SIGKILL, SIGTERM

from ovenbird.model.errors import OvenbirdError, Timeout
from ovenbird.ovsdb import DeadlineExceeded, OvsdbError, unixctl
from ovenbird.plan.repairs.policy import HUNG, Rule
from ovenbird.process import syscalls
from ovenbird.process.command import CommandFailed, run
from ovenbird.process.daemons import cpu_priority, unit
from ovenbird.process.daemons import resources as open_files
from ovenbird.process.progress import idle_timeout
from ovenbird.process.system.log_files import LogFollower
from ovenbird.process.waiting import async_attempts

_MAX_READ_BYTES = 64 * 1024
START_TIMEOUT_S = 30.0
PRIORITY_POLL_S = 0.1
CANCELLED_START_S = 5.0
PIDFILE_TIMEOUT_S = 3.0
"""From detaching until the pidfile is written. Short, because a daemon that dies in that time is restarted after it."""
STOP_TIMEOUT_S = 10.0
MONITOR_EXIT_S = 1.0
_LOG_PREFIX = re.compile(r"^\S*\|\d+\|[^|]*\|\w+\|")


@dataclass(frozen=True, slots=True, kw_only=True)
class DaemonSpec:
    """How to run a daemon. `argv` excludes the options common to all OVS daemons (see `command_line`)."""

    name: str
    argv: tuple[str, ...]
    pidfile: Path
    control: str
    """Path of the control socket. "{pid}" is replaced by the pid, for daemons that choose the name themselves."""
    log: Path
    env: Mapping[str, str] = field(default_factory=dict)
    exit_command: tuple[str, ...] = ("exit",)
    """The control command that stops the daemon without undoing its work."""
    niceness: int = cpu_priority.NICENESS
    """The nice(2) value, which applies within the daemon's session."""
    session_niceness: int = cpu_priority.DAEMON
    """The autogroup nice value of its session, which applies between sessions."""
    realtime_threads: frozenset[str] = frozenset()
    """Names of the threads to schedule as real-time, without their numbers (`cpu_priority.set_realtime`)."""
    restart_on_change: bool = False
    """Whether to restart the daemon if its command line has changed. Only for daemons whose restart has no impact."""
    is_ovs: bool = True
    """Whether it supports the options and the control protocol of the Open vSwitch daemons."""
    has_monitor: bool = True
    """Whether such a daemon restarts itself after a crash."""
    if_hung: Rule = HUNG
    launcher: tuple[str, ...] = ()
    """For other daemons: a command that detaches `argv` and writes the pid file, if the daemon cannot."""
    liveness_request: bytes = b""
    """For other daemons: what makes the control socket answer."""
    unit_stop: tuple[str, ...] = ()
    """For other daemons: the command with which systemd stops it, in place of SIGTERM."""

    def pids(self) -> tuple[int, ...]:
        """Return the pid of the daemon, if it is running."""
        return (running.pid,) if (running := find(self)) else ()

    @property
    def program(self) -> str:
        """Program name as it appears in /proc."""
        return self.argv[0].rpartition("/")[2]

    def command_line(self) -> tuple[str, ...]:
        """Return the complete command line."""
        if not self.is_ovs:
            return (*self.launcher, *self.argv)
        control = () if "{pid}" in self.control else (f"--unixctl={self.control}",)
        return (
            *self.argv,
            "--no-chdir",
            "--detach",
            *(("--monitor",) if self.has_monitor else ()),
            f"--pidfile={self.pidfile}",
            f"--log-file={self.log}",
            "-vconsole:emer",
            *(unit.JOURNAL if unit.are_enabled() else ("-vsyslog:off",)),
            *control,
        )


@dataclass(frozen=True, slots=True)
class Running:
    """A running daemon process. `started` (clock ticks since boot) guards against pid reuse."""

    pid: int
    started: int
    parent: int


def find(spec: DaemonSpec) -> Running | None:
    """Return the daemon's process if the pid file names a live process that was started with this pid file."""
    try:
        pid = int(read_small_file(spec.pidfile))
        command = read_small_file(f"/proc/{pid}/cmdline")
        running = process_of(pid)
    except OSError, ValueError:
        return None
    if running is None or command.partition("\0")[0].rpartition("/")[2] != spec.program:
        return None
    return running if str(spec.pidfile) in command else None


def matches_spec(spec: DaemonSpec, running: Running) -> bool:
    """Whether a process was started with the spec's current command line; True if that cannot be read."""
    try:
        words = read_small_file(f"/proc/{running.pid}/cmdline").split("\0")
    except OSError:
        return True
    return tuple(words[: len(spec.argv)]) == spec.argv


def is_monitor(spec: DaemonSpec, parent: Running) -> bool:
    """Whether the parent of a daemon is its monitor, and not a process that collects orphans."""
    try:
        return read_small_file(f"/proc/{parent.pid}/cmdline").startswith(spec.program)
    except OSError:
        return False


def is_outdated(pid: int) -> bool:
    """Whether the process's executable has been replaced on disk since it started (proc(5), /proc/pid/exe)."""
    try:
        return str(Path(f"/proc/{pid}/exe").readlink()).endswith(" (deleted)")
    except OSError:
        return False


def process_of(pid: int) -> Running | None:
    """Return the process of a pid, or None when it is gone or a zombie (proc(5), /proc/pid/stat fields 3, 4 and 22)."""
    try:
        fields = read_small_file(f"/proc/{pid}/stat").rpartition(")")[2].split()
    except OSError:
        return None
    if not fields or fields[0] in "ZX":
        return None
    return Running(pid, int(fields[19]), int(fields[1]))


def read_small_file(path: str | Path) -> str:
    """Read a small file, as in /proc, with raw system calls because this is called very often. Raises OSError."""
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        return os.read(fd, _MAX_READ_BYTES).decode(errors="replace")
    finally:
        os.close(fd)


async def wait_for_exit(running: Running) -> None:
    """Return as soon as the process has exited."""
    try:
        fd = syscalls.pidfd_open(running.pid)
    except ProcessLookupError:
        return
    try:
        now = process_of(running.pid)
        if now is None or now.started != running.started:
            return
        ended = asyncio.Event()
        loop = asyncio.get_running_loop()
        loop.add_reader(fd, ended.set)
        try:
            await ended.wait()
        finally:
            loop.remove_reader(fd)
    finally:
        os.close(fd)


stopped_on_purpose: deque[Running] = deque(maxlen=50)
"""Processes that the agent has stopped or killed."""


def exit_reason(spec: DaemonSpec, running: Running) -> str:
    """Return why a process exited according to its monitor's log, such as `killed (Killed)`; "" if unknown."""
    try:
        with spec.log.open("rb") as log:
            log.seek(-min(log.seek(0, os.SEEK_END), _MAX_READ_BYTES), os.SEEK_END)
            tail = log.read().decode(errors="replace")
    except OSError:
        return ""
    found = re.findall(rf"pid {running.pid} died, (.*?)(?:, (?:exiting|restarting|waiting)[^,]*)?$", tail, re.M)
    return str(found[-1]) if found else ""


async def start(spec: DaemonSpec) -> Running:
    """Start the daemon and return when it has finished its own start-up. Raises `CommandFailed` or `Timeout`.

    Cancellation waits for it. A daemon that has detached would go on starting while the caller archives its file.
    """
    starting = asyncio.ensure_future(_start(spec))
    priority = asyncio.ensure_future(_prioritize(spec))
    try:
        return await asyncio.shield(starting)
    except asyncio.CancelledError:
        with suppress(OvenbirdError, OSError):
            async with asyncio.timeout(CANCELLED_START_S):
                await starting
        raise
    finally:
        priority.cancel()


async def _prioritize(spec: DaemonSpec) -> None:
    """Give a starting daemon its CPU priority. A database server writes its pid file before it reads its log."""
    while (running := find(spec)) is None:
        await asyncio.sleep(PRIORITY_POLL_S)
    cpu_priority.set_session_niceness(running.pid, spec.session_niceness)


async def _start(spec: DaemonSpec) -> Running:
    for path in (spec.pidfile, spec.log, Path(spec.control)):
        path.parent.mkdir(parents=True, exist_ok=True)
    command = ("nice", "-n", str(spec.niceness), *spec.command_line())
    log = LogFollower(spec.log)
    log.appended()
    try:
        in_unit = unit.are_enabled() and await unit.start(
            spec.name, command, env=spec.env, stop=_stop_command(spec), pids=spec.pids, timeout_s=START_TIMEOUT_S
        )
        if not in_unit:
            open_files.raise_limit(os.getpid())  # the daemon inherits it
            await run(*command, timeout_s=START_TIMEOUT_S, env=spec.env)
    except CommandFailed as error:
        # Since Open vSwitch 3.3, only the log says why a database could not be opened.
        lines = [
            *re.findall(r"\|(?:ERR\||WARN\|(?=failed to open))(.*)", log.appended())[:1],
            *error.evidence.splitlines(),
        ]
        cause = "\n".join(dict.fromkeys(_LOG_PREFIX.sub("", line) for line in lines if "fork child died" not in line))
        raise CommandFailed((spec.program,), error.status, cause) from None
    async for _ in async_attempts(PIDFILE_TIMEOUT_S, 0.02):
        if (running := find(spec)) is not None:
            return running
    raise Timeout(f"{spec.name} is not running after its start", subject=spec.name, hint=f"see {spec.log}")


def _stop_command(spec: DaemonSpec) -> tuple[str, ...]:
    """Return the command that stops the daemon as `stop` does; () if it is stopped by a signal."""
    if not spec.is_ovs:
        return spec.unit_stop
    package = "ovn" if spec.program.startswith("ovn") else "ovs"
    target = spec.program if "{pid}" in spec.control else spec.control  # appctl finds the pid by program name
    return (f"{package}-appctl", "--timeout=5", f"--target={target}", *spec.exit_command)


async def appctl(spec: DaemonSpec, command: str, *args: str, timeout_s: float = 2.0) -> str:
    """Send a control command and return the response. Raises `OvsdbError` or `OSError` if that fails."""
    control = spec.control
    if "{pid}" in control:
        running = find(spec)
        control = control.replace("{pid}", str(running.pid) if running else "none")
    return await unixctl(control, command, *args, timeout_s=timeout_s)


async def appctl_patiently(spec: DaemonSpec, command: str, *args: str, idle_s: float) -> str:
    """Like `appctl`, but wait for as long as the daemon works."""
    try:
        async with idle_timeout(idle_s, spec.pids):
            return await appctl(spec, command, *args, timeout_s=math.inf)
    except TimeoutError:
        raise DeadlineExceeded(f"{spec.name}: {command}: no response, and idle for {idle_s:g} s") from None


async def is_responsive(spec: DaemonSpec) -> bool:
    """Whether the daemon's main loop is running, that is, its control socket responds."""
    try:
        await appctl(spec, "version")
    except OvsdbError, OSError:
        return False
    return True


async def kill(spec: DaemonSpec) -> None:
    """Kill the daemon and its monitor immediately, to keep the daemon from doing harm. Raises `Timeout`."""
    running = find(spec)
    if running is None:
        return
    stopped_on_purpose.append(running)
    with suppress(ProcessLookupError):
        os.kill(running.pid, SIGKILL)
    try:
        async with idle_timeout(STOP_TIMEOUT_S, lambda: (running.pid,)):
            await wait_for_exit(running)
    except TimeoutError:
        raise Timeout(f"{spec.name} (pid {running.pid}) did not exit after SIGKILL", subject=spec.name) from None
    await _end_monitor(spec, running)


async def stop(spec: DaemonSpec, *, timeout_s: float = STOP_TIMEOUT_S) -> None:
    """Stop the daemon gracefully (control command, else SIGTERM) and wait for it to exit. Raises `Timeout`."""
    running = find(spec)
    if running is None:
        return
    stopped_on_purpose.append(running)
    is_asked = False
    if spec.is_ovs:
        with suppress(OvsdbError, OSError):
            await appctl(spec, *spec.exit_command)
            is_asked = True
    if not is_asked:
        with suppress(ProcessLookupError):
            os.kill(running.pid, SIGTERM)
    try:
        async with idle_timeout(timeout_s, lambda: (running.pid,)):
            await wait_for_exit(running)
    except TimeoutError:
        raise Timeout(
            f"{spec.name} (pid {running.pid}) did not exit within {timeout_s:g} s", subject=spec.name
        ) from None
    await _end_monitor(spec, running)


async def _end_monitor(spec: DaemonSpec, ended: Running) -> None:
    """Kill the monitor of a daemon that was ended on purpose, unless it exits too.

    If its child dies while starting, a monitor takes that for the previous crash, and starts another one 10 s later.
    """
    monitor = process_of(ended.parent)
    if monitor is None or monitor.started > ended.started or not (spec.is_ovs and is_monitor(spec, monitor)):
        return
    try:
        async with asyncio.timeout(MONITOR_EXIT_S):
            await wait_for_exit(monitor)
    except TimeoutError:
        with suppress(ProcessLookupError):
            os.kill(monitor.pid, SIGKILL)


async def stop_or_kill(spec: DaemonSpec) -> None:
    """Stop the daemon gracefully, or kill it if it does not exit. Raises `Timeout` if even that fails."""
    try:
        async with asyncio.timeout(STOP_TIMEOUT_S):  # even if it is busy
            await stop(spec)
    except Timeout, TimeoutError:
        await kill(spec)
