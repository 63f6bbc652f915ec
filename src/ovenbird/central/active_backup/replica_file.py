"""Reads the file of an active-backup database (ovsdb(5), "Standalone Format").

A power loss can leave the last record incomplete. ovsdb-server ignores such a record, but ovsdb-tool rejects the file.
"""

from __future__ import annotations

import asyncio
import hashlib
import re
import shutil
import tempfile
from pathlib import Path

from ovenbird.process.command import CommandFailed, run

_HEADER = re.compile(rb"OVSDB JSON (\d{1,12}) ([0-9a-f]{40})\n")
_HEADER_BYTES = 65


def cut_off_damage(file: Path) -> None:
    """Truncate a file at its first damaged record, as a server does before it writes. Raises `OSError`."""
    size_bytes, intact_bytes = file.stat().st_size, 0
    with file.open("r+b") as stream:
        while header := _HEADER.fullmatch(stream.readline(_HEADER_BYTES)):
            record = stream.read(min(int(header[1]), size_bytes))
            if hashlib.sha1(record, usedforsecurity=False).hexdigest() != header[2].decode():
                break
            intact_bytes = stream.tell()
        stream.truncate(intact_bytes)


async def query_file(file: Path, transaction: str) -> str:
    """Return the result of a read-only transaction on a file, which is not changed. Raises `OvenbirdError`."""
    try:
        return await run("ovsdb-tool", "query", str(file), transaction)
    except CommandFailed as failure:
        try:
            with tempfile.TemporaryDirectory(prefix="ovenbird-replica-") as directory:
                copy = await asyncio.to_thread(shutil.copyfile, file, Path(directory, file.name))
                await asyncio.to_thread(cut_off_damage, copy)
                return await run("ovsdb-tool", "query", str(copy), transaction)
        except OSError as error:
            raise failure from error
