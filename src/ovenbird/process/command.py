"""Runs one command with a timeout. The only place that waits for a child process."""

import asyncio
import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress

from ovenbird.model.errors import Down, Timeout
from ovenbird.process import syscalls
from ovenbird.process.procfs import with_descendants
from ovenbird.process.progress import Workers, idle_timeout

OUTPUT_LIMIT = 2000
"""Characters of a failed command's output that are kept as evidence."""


class CommandFailed(Down):
    """A command exited with a nonzero status; `evidence` is the end of its output, and any fatal signal."""

    default_code = "command_failed"

    def __init__(self, argv: tuple[str, ...], status: int, output: str) -> None:
        self.status = status
        evidence = output.strip()[-OUTPUT_LIMIT:]
        end = f"killed by signal {-status}" if status < 0 else f"exit status {status}"
        message = f"{' '.join(argv)[:300]}: {end}: {evidence}"
        super().__init__(message, subject=argv[0], evidence=f"{evidence}\n{end}".lstrip() if status < 0 else evidence)


async def run(
    *argv: str,
    stdin: str = "",
    timeout_s: float = 10.0,
    env: Mapping[str, str] | None = None,
    most_bytes: int = 0,
    server: Workers = tuple,
) -> str:
    """Run a command to completion and return its standard output.

    The timeout does not count the time in which the command or its `server` works. `most_bytes` is for a command that
    may never finish: it is killed after `timeout_s` in any case, or when its output, which is returned, has that size.
    `env` is added to this process's environment. Raises `CommandFailed`, `Timeout` (the command was killed), or `Down`
    if the program does not exist.
    """
    try:
        with _input_file(stdin) as source:
            process = await asyncio.create_subprocess_exec(
                *argv,
                stdin=source,
                stdout=asyncio.subprocess.PIPE,
                stderr=asyncio.subprocess.PIPE,
                env={**os.environ, **env} if env else None,
                start_new_session=True,
            )
    except FileNotFoundError as error:
        raise Down(f"no such program: {argv[0]}", subject=argv[0], hint="run scripts/setup") from error
    patient = idle_timeout(timeout_s, lambda: (*with_descendants(process.pid), *server()))
    try:
        async with asyncio.timeout(timeout_s) if most_bytes else patient:
            if most_bytes:
                out, err = await _read_limited_output(process, most_bytes)
                if len(out) == most_bytes:
                    return out.decode(errors="replace")
                await process.wait()
            else:
                out, err = await process.communicate()
    except TimeoutError:
        raise Timeout(f"{' '.join(argv)[:300]}: timed out after {timeout_s:g} s", subject=argv[0]) from None
    finally:
        # This kills the command, and closes the pipes even if its children keep them open.
        process._transport.close()  # type: ignore[attr-defined]  # asyncio has no public way
        await process.wait()
    if process.returncode:
        raise CommandFailed(argv, process.returncode or 0, (err or out).decode(errors="replace"))
    return out.decode(errors="replace")


@contextmanager
def _input_file(text: str) -> Iterator[int]:
    """Yield a descriptor with a command's input. Unlike a pipe, it is whole and unbroken whichever side exits first."""
    if not text:
        yield asyncio.subprocess.DEVNULL
        return
    with os.fdopen(syscalls.memfd_create("stdin"), "w+b") as file:
        file.write(text.encode(errors="surrogateescape"))
        file.seek(0)
        yield file.fileno()


async def _read_limited_output(process: asyncio.subprocess.Process, most_bytes: int) -> tuple[bytes, bytes]:
    """Return a command's output, and kill the command at the limit: it would otherwise block on the pipe."""
    errors = asyncio.ensure_future(_read_at_most(process.stderr, most_bytes))
    try:
        out = await _read_at_most(process.stdout, most_bytes)
        if len(out) == most_bytes:
            with suppress(ProcessLookupError):
                process.kill()
            while await _read_at_most(process.stdout, most_bytes):
                pass  # a pipe stays open until it is drained
        return out, await errors
    finally:
        errors.cancel()


async def _read_at_most(stream: asyncio.StreamReader | None, most_bytes: int) -> bytes:
    """Read until the end of the stream, but no more than `most_bytes`."""
    found = bytearray()
    while stream is not None and len(found) < most_bytes and (more := await stream.read(most_bytes - len(found))):
        found += more
    return bytes(found)
