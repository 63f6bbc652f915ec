"""Runs and identifies a lab's processes, so that none is left behind and the wrong one is never signalled.

A pid can be reused before it is acted on. A process is therefore identified by its pid and its start time (proc(5),
/proc/PID/stat field 22), and signals are sent through a pidfd that is opened before this pair is checked
(pidfd_open(2)). This module must not look up a process by name or command line.
"""

import contextlib
import fcntl
import functools
import os
import select
import shlex
import signal
import struct
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from ovenbird.model.errors import OvenbirdError, Timeout, Unavailable
from ovenbird.process import syscalls

_FLOCK = struct.Struct("hhqqi4x")
"""struct flock of x86-64 and arm64 Linux: type, whence, start, length, pid."""


@functools.cache
def boot_id() -> str:
    """Return the host's boot id. Start times are comparable only within one boot."""
    return Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()


def _stat(pid: int) -> list[str]:
    """Return the fields of /proc/PID/stat from the third on; empty if the process does not exist."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_text(errors="replace")
    except OSError:
        return []
    return stat[stat.rindex(")") + 2 :].split()


def _start_ticks(pid: int) -> int | None:
    """Return the start time of a process in ticks since boot, or None if it does not exist or is a zombie."""
    fields = _stat(pid)
    return int(fields[19]) if fields and fields[0] not in "ZX" else None


@dataclass(frozen=True, slots=True)
class Process:
    """A process on this machine, identified in the host's PID namespace."""

    pid: int
    start_ticks: int

    @classmethod
    def find(cls, pid: int) -> Process | None:
        """Return the running process with this pid, or None."""
        ticks = _start_ticks(pid)
        return None if ticks is None else cls(pid, ticks)

    @property
    def is_alive(self) -> bool:
        """Whether this exact process is still running. A zombie does not count."""
        return _start_ticks(self.pid) == self.start_ticks

    @property
    def inner_pid(self) -> int:
        """The pid that the process has in its own PID namespace (proc(5), NSpid); 0 if the process is gone."""
        try:
            status = Path(f"/proc/{self.pid}/status").read_text(errors="replace")
        except OSError:
            return 0
        line = next((line for line in status.splitlines() if line.startswith("NSpid:")), "")
        return int(line.split()[-1]) if line else 0

    @property
    def state(self) -> str:
        """One letter of proc(5): R, S, D, T (stopped), ...; empty if the process is gone."""
        fields = _stat(self.pid)
        return fields[0] if fields and int(fields[19]) == self.start_ticks else ""

    @property
    def parent(self) -> Process | None:
        """The parent process; None if either is gone."""
        fields = _stat(self.pid)
        return Process.find(int(fields[1])) if fields else None

    def resume(self) -> None:
        """Continue a stopped process, and the nsenter(1) that started it, which stops when its child does."""
        parent = self.parent
        self.signal(signal.SIGCONT)
        if parent is not None and parent.command == "nsenter":
            parent.signal(signal.SIGCONT)

    @property
    def command(self) -> str:
        """Name of the program, at most 15 characters; empty if the process is gone."""
        try:
            return Path(f"/proc/{self.pid}/comm").read_text(errors="replace").strip()
        except OSError:
            return ""

    def signal(self, number: signal.Signals) -> bool:
        """Send a signal to this exact process, and return whether it was still running."""
        try:
            descriptor = syscalls.pidfd_open(self.pid)
        except OSError:
            return False
        try:
            if not self.is_alive:
                return False
            syscalls.pidfd_send_signal(descriptor, number)
        except ProcessLookupError:
            return False
        finally:
            os.close(descriptor)
        return True

    def wait_gone(self, *, timeout_s: float) -> bool:
        """Wait until the process has exited. For the init of a PID namespace, this includes all its processes."""
        try:
            descriptor = syscalls.pidfd_open(self.pid)
        except OSError:
            return True
        try:
            if not self.is_alive:
                return True
            poll = select.poll()
            poll.register(descriptor, select.POLLIN)
            return bool(poll.poll(timeout_s * 1000))
        finally:
            os.close(descriptor)


def _pid_namespace(pid: int) -> int:
    return Path(f"/proc/{pid}/ns/pid").stat().st_ino


def members(init: Process) -> Iterator[Process]:
    """Yield the running processes in the PID namespace of `init`, including `init`."""
    try:
        namespace = _pid_namespace(init.pid)
    except OSError:
        return
    for entry in os.listdir("/proc"):  # noqa: PTH208 - hundreds of entries on a hot path
        if not entry.isdigit():
            continue
        try:
            if _pid_namespace(int(entry)) != namespace:
                continue
        except OSError:
            continue
        process = Process.find(int(entry))
        if process is not None:
            yield process


def lock_owner(path: Path) -> Process | None:
    """Return the process that holds a write lock on a pid file, as Open vSwitch daemons do, or None.

    This uses F_GETLK (fcntl(2)). The kernel translates the owner's pid into our namespace, and a stale file has no
    lock.
    """
    try:
        with path.open("rb") as file:
            result = fcntl.fcntl(file, fcntl.F_GETLK, _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0))
    except OSError:
        return None
    kind, _, _, _, pid = _FLOCK.unpack(result)
    return None if kind == fcntl.F_UNLCK or pid <= 0 else Process.find(pid)


def by_inner_pid(init: Process, inner_pid: int) -> Process | None:
    """Return the process that has pid `inner_pid` inside the PID namespace of `init` (proc(5), NSpid)."""
    return next((process for process in members(init) if process.inner_pid == inner_pid), None)


@dataclass(frozen=True, slots=True, kw_only=True)
class Completed:
    """The result of a command that finished before its timeout."""

    argv: tuple[str, ...]
    status: int
    """Exit status, or the negated number of the signal that killed the command."""
    stdout: str
    stderr: str

    @property
    def ok(self) -> bool:
        """Whether the command succeeded."""
        return self.status == 0

    def checked(self, *, subject: str = "") -> Completed:
        """Return self on success; otherwise raise `OvenbirdError` with the command's output as evidence."""
        if self.ok:
            return self
        raise OvenbirdError(
            f"command failed with status {self.status}: {shlex.join(self.argv)[:300]}",
            code="command_failed",
            subject=subject,
            evidence=(self.stderr.strip() or self.stdout.strip())[-2000:],
        )


def run(
    argv: Sequence[str], *, timeout_s: float, stdin: str = "", environment: Mapping[str, str] | None = None
) -> Completed:
    """Run a command to completion, with `/` as its working directory so that it keeps no directory busy.

    Raises `Timeout` after `timeout_s`, having killed the command and its children. Raises `Unavailable` if the command
    cannot be started.

    `subprocess.run(timeout=...)` kills only the direct child. `nsenter` forks when it enters a PID namespace, so the
    real command would keep running. Here each command gets its own process group, and the whole group is killed.
    """
    try:
        process = subprocess.Popen(
            list(argv),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            errors="replace",
            cwd="/",
            env=None if environment is None else dict(environment),
            start_new_session=True,
        )
    except OSError as error:
        raise Unavailable(f"cannot start {argv[0]}: {error.strerror}", subject=argv[0]) from error
    with process:
        try:
            stdout, stderr = process.communicate(stdin, timeout=timeout_s)
        except BaseException as error:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            if not isinstance(error, subprocess.TimeoutExpired):
                raise
            stdout, stderr = process.communicate()
            raise Timeout(
                f"command timed out after {timeout_s:g} s: {shlex.join(argv)[:300]}",
                evidence=(stderr or stdout)[-2000:],
            ) from error
    return Completed(argv=tuple(argv), status=process.returncode, stdout=stdout, stderr=stderr)
