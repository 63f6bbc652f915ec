"""One daemon of the OVS family: how to start it, recognise it, ask it and stop it.

Daemons are detached and watched by their own `--monitor` (ovs daemon.man: it restarts after SIGSEGV and the like, but
not after SIGKILL), so they outlive the agent. A daemon is recognised by its pid file *and* by what /proc says about
that pid: a pid file alone may name a stranger after a reboot. Must never decide whether a daemon should run: see
`supervisor.py`.
"""

from __future__ import annotations

import asyncio
import os
import re
from collections import deque
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from signal import SIGKILL, SIGTERM

from ovenbird.model.errors import Timeout
from ovenbird.ovsdb import OvsdbError, unixctl
from ovenbird.process import cpu_priority, open_files, unit
from ovenbird.process.command import run

_MAX_READ_BYTES = 64 * 1024
START_TIMEOUT_S = 30.0
STOP_TIMEOUT_S = 10.0


@dataclass(frozen=True, slots=True, kw_only=True)
class DaemonSpec:
    """What to run. `argv` is without the options that OVS's daemons get (see `command_line`)."""

    name: str
    argv: tuple[str, ...]
    pidfile: Path
    control: str
    """Control socket; "{pid}" stands for the pid, where the daemon chooses the name itself."""
    log: Path
    env: Mapping[str, str] = field(default_factory=dict)
    exit_command: tuple[str, ...] = ("exit",)
    """Control command that ends it without undoing its work."""
    niceness: int = cpu_priority.NICENESS
    """nice(2), which counts within its session."""
    session_niceness: int = cpu_priority.DAEMON
    """Of its session, which counts among sessions."""
    realtime_threads: frozenset[str] = frozenset()
    """Names, without their number, of threads that wait for no other process (`precedence.hasten`)."""
    restart_on_change: bool = False
    """Whether one that runs with another command line is started anew: for those whose absence nobody feels."""
    is_ovs: bool = True
    """Whether it takes the options, and speaks the control protocol, of Open vSwitch's daemons."""

    @property
    def program(self) -> str:
        """Program name as it appears in /proc."""
        return Path(self.argv[0]).name

    def command_line(self) -> tuple[str, ...]:
        """Return the complete command line."""
        if not self.is_ovs:
            return self.argv
        control = () if "{pid}" in self.control else (f"--unixctl={self.control}",)
        return (
            *self.argv,
            "--no-chdir",
            "--detach",
            "--monitor",
            f"--pidfile={self.pidfile}",
            f"--log-file={self.log}",
            "-vconsole:emer",
            *(unit.JOURNAL if unit.are_enabled() else ("-vsyslog:off",)),
            *control,
        )


@dataclass(frozen=True, slots=True)
class Running:
    """A live process of a daemon. `started` (clock ticks since boot) tells it from a later process of the same pid."""

    pid: int
    started: int
    parent: int


def find(spec: DaemonSpec) -> Running | None:
    """Return the daemon's process if the pid file names a live process that was started with this very pid file."""
    try:
        pid = int(read_small_file(spec.pidfile))
        words = read_small_file(f"/proc/{pid}/cmdline").split("\0")
        running = process_of(pid)
    except (OSError, ValueError):
        return None
    if running is None or Path(words[0]).name != spec.program:
        return None
    return running if any(str(spec.pidfile) in word for word in words) else None


def matches_spec(spec: DaemonSpec, running: Running) -> bool:
    """Whether a process was started by the command that its description has now; True where that cannot be read."""
    try:
        words = read_small_file(f"/proc/{running.pid}/cmdline").split("\0")
    except OSError:
        return True
    return tuple(words[: len(spec.argv)]) == spec.argv


def is_outdated(pid: int) -> bool:
    """Whether the process runs a program that was replaced on disk since (proc(5), /proc/pid/exe)."""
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
    """Return a file of /proc or the like: by system calls alone, since it is done all the time. Raises OSError."""
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        return os.read(fd, _MAX_READ_BYTES).decode(errors="replace")
    finally:
        os.close(fd)


async def wait_for_exit(running: Running) -> None:
    """Return as soon as the process has ended."""
    try:
        fd = os.pidfd_open(running.pid)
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
"""Processes that were ended on purpose."""


def exit_reason(spec: DaemonSpec, running: Running) -> str:
    """Return how a process has ended, as its monitor has logged it: `killed (Killed)`; "" when that is not known."""
    try:
        with spec.log.open("rb") as log:
            log.seek(-min(log.seek(0, os.SEEK_END), _MAX_READ_BYTES), os.SEEK_END)
            told = log.read().decode(errors="replace")
    except OSError:
        return ""
    found = re.findall(rf"pid {running.pid} died, (.*?)(?:, (?:exiting|restarting|waiting)[^,]*)?$", told, re.M)
    return str(found[-1]) if found else ""


async def start(spec: DaemonSpec) -> Running:
    """Start the daemon and return when it has finished its own start-up. Raises `CommandFailed` or `Timeout`."""
    for path in (spec.pidfile, spec.log, Path(spec.control)):
        path.parent.mkdir(parents=True, exist_ok=True)
    command = ("nice", "-n", str(spec.niceness), *spec.command_line())
    runs, stop = lambda: find(spec) is not None, _stop_command(spec)
    in_unit = unit.are_enabled() and await unit.start(
        spec.name, command, env=spec.env, stop=stop, runs=runs, timeout_s=START_TIMEOUT_S
    )
    if not in_unit:
        open_files.raise_limit(os.getpid())  # the daemon inherits it
        await run(*command, timeout_s=START_TIMEOUT_S, env=spec.env)
    async with asyncio.timeout(START_TIMEOUT_S):
        while (running := find(spec)) is None:
            await asyncio.sleep(0.02)
    return running


def _stop_command(spec: DaemonSpec) -> tuple[str, ...]:
    """Return the command that ends the daemon as `stop` does; () where a signal does."""
    if not spec.is_ovs:
        return ()
    package = "ovn" if spec.program.startswith("ovn") else "ovs"
    target = spec.program if "{pid}" in spec.control else spec.control  # it finds the pid by the program's name
    return (f"{package}-appctl", "--timeout=5", f"--target={target}", *spec.exit_command)


async def appctl(spec: DaemonSpec, command: str, *args: str, timeout_s: float = 2.0) -> str:
    """Send a control command and return the answer. Raises `OvsdbError` or `OSError` when it cannot be asked."""
    control = spec.control
    if "{pid}" in control:
        running = find(spec)
        control = control.replace("{pid}", str(running.pid) if running else "none")
    return await unixctl(control, command, *args, timeout_s=timeout_s)


async def is_responsive(spec: DaemonSpec) -> bool:
    """Whether the daemon's main loop turns: its control socket answers."""
    try:
        await appctl(spec, "version")
    except (OvsdbError, OSError):
        return False
    return True


async def kill(spec: DaemonSpec) -> None:
    """End the daemon and its monitor at once: for one whose next step would do harm. Raises `Timeout`."""
    running = find(spec)
    if running is None:
        return
    stopped_on_purpose.append(running)
    with suppress(ProcessLookupError):
        os.kill(running.pid, SIGKILL)
    try:
        async with asyncio.timeout(STOP_TIMEOUT_S):
            await wait_for_exit(running)
    except TimeoutError:
        raise Timeout(f"{spec.name} (pid {running.pid}) does not die", subject=spec.name) from None


async def stop(spec: DaemonSpec, *, timeout_s: float = STOP_TIMEOUT_S) -> None:
    """End the daemon in an orderly way (control command, then SIGTERM) and wait until it is gone. Raises `Timeout`."""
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
        async with asyncio.timeout(timeout_s):
            await wait_for_exit(running)
    except TimeoutError:
        raise Timeout(f"{spec.name} (pid {running.pid}) did not end in {timeout_s:g} s", subject=spec.name) from None
