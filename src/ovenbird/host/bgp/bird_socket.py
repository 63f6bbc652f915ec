"""A client for BIRD's control socket, like birdc(8) but without starting a process for each command.

Each line of a reply has a four-digit code (see BIRD's reply codes). `NNNN-text` is followed by more lines, `NNNN text`
is the last line, and a line that starts with a space continues the previous code. Codes from 8000 are errors.
`configure` is the only command used here that changes BIRD's state.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

from ovenbird.model.errors import Refused, Unavailable

PROTOCOLS = "show protocols all"
CONFIGURE = "configure"
_FIRST_ERROR = 8000
_LONGEST_LINE_BYTES = 1 << 16

Line = tuple[str, str]
"""Code and text."""


async def send_command(path: Path, words: str, *, timeout_s: float) -> tuple[Line, ...]:
    """Send one command and return the reply. Raises `Unavailable` on timeout, or `Refused` on an error reply."""
    try:
        async with asyncio.timeout(timeout_s):
            reader, writer = await asyncio.open_unix_connection(str(path), limit=_LONGEST_LINE_BYTES)
            try:
                await _read_reply(reader)  # the greeting
                writer.write(f"{words}\n".encode())
                lines = await _read_reply(reader)
            finally:
                writer.close()
    except TimeoutError as error:
        raise _unavailable(path, f"no response within {timeout_s:g} s") from error
    except (OSError, EOFError, ValueError) as error:
        raise _unavailable(path, str(error) or type(error).__name__) from error
    if lines and int(lines[-1][0]) >= _FIRST_ERROR:
        raise Refused(
            f"BIRD rejected the command `{words}`",
            code="bird_refuses",
            subject=str(path),
            evidence="; ".join(text for _, text in lines),
        )
    return lines


async def _read_reply(reader: asyncio.StreamReader) -> tuple[Line, ...]:
    lines: list[Line] = []
    while True:
        raw = await reader.readline()
        if not raw.endswith(b"\n"):
            raise EOFError("BIRD closed the connection")
        line = raw.decode(errors="replace").rstrip("\n")
        if line.startswith(" "):
            lines.append((lines[-1][0] if lines else "", line[1:]))
            continue
        code, separator, text = line[:4], line[4:5], line[5:]
        if not code.isdecimal() or separator not in (" ", "-"):
            raise ValueError(f"unexpected response from BIRD: {line[:80]!r}")
        lines.append((code, text))
        if separator == " ":
            return tuple(lines)


def _unavailable(path: Path, why: str) -> Unavailable:
    return Unavailable("cannot query BIRD", code="no_bird", subject=str(path), evidence=why)
