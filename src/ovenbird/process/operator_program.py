"""Runs a program that the operator has installed. It runs as root, so only root must be able to change it."""

import asyncio
import os
import signal
import stat
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from ovenbird.model.errors import OvenbirdError, Refused
from ovenbird.process.atomic_file import PRIVATE, write_atomically

OUTPUT_BYTES = 1 << 16


def trusted_program(link: Path, root: Path) -> Path:
    """Return the program at a path. Raises Refused if another user could change it, or `OSError`."""
    program = link.resolve(strict=True)
    for path in (program, *program.parents, *link.parents):
        found = path.stat()
        if path not in root.parents and (found.st_uid or found.st_mode & (stat.S_IWGRP | stat.S_IWOTH)):
            raise Refused(f"{path} must belong to root, and be writable by nobody else", code="unsafe_command")
    if not os.access(program, os.X_OK):
        raise Refused(f"{program} is not executable", code="unsafe_command")
    with program.open("rb") as content:
        if not (line := content.readline(256)).startswith((b"#!", b"\x7fELF")) or line.endswith(b"\r\n"):
            raise Refused(
                f"{program} must begin with a line such as #!/bin/sh, and have Unix line ends", code="unsafe_command"
            )
    return program


async def run_program(words: Sequence[Path], last_output: Path, timeout_s: float, given: bytes = b"") -> None:
    """Run a program with `given` as its input, and leave none of its processes behind. Raises OvenbirdError."""
    environment = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root"}
    with tempfile.TemporaryFile() as output, tempfile.TemporaryFile() as source:
        os.pwrite(source.fileno(), given, 0)
        process = await asyncio.create_subprocess_exec(
            *words,
            stdin=source,
            stdout=output,
            stderr=output,
            env=environment,
            start_new_session=True,
        )
        try:
            async with asyncio.timeout(timeout_s):
                end = f"exited with status {status}" if (status := await process.wait()) else ""
        except TimeoutError:
            end = f"did not finish within {timeout_s:g} s"
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            await process.wait()
        if end:
            output.seek(max(0, output.seek(0, os.SEEK_END) - OUTPUT_BYTES))
            write_atomically(last_output, output.read().decode(errors="replace"), mode=PRIVATE)
            raise OvenbirdError(f"{words[0]} {end}")
    last_output.unlink(missing_ok=True)
