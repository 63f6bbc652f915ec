"""Runs short commands with a timeout, and kills all of their child processes when it expires.

`subprocess.run(timeout=...)` kills only the direct child. `nsenter` forks when it enters a PID namespace, so the real
command would keep running. Here each command gets its own process group, and the whole group is killed. This module
must not run anything without a timeout or through a shell.
"""

from __future__ import annotations

import contextlib
import os
import shlex
import signal
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from ovenbird.model.errors import OvenbirdError, Timeout, Unavailable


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
