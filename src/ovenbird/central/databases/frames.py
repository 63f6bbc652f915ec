"""Reads the framing that standalone and clustered database files share (ovsdb(5)), also while a server is writing."""

import hashlib
import json
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

EDGE_BYTES = 4096
_CHUNK_BYTES = 2**20
_READ_AHEAD_BYTES = 2**16
_HEADER = re.compile(rb"OVSDB (?:CLUSTER|JSON) (\d{1,12}) ([0-9a-f]{40})\n")
_HEADER_BYTES = 68
_CLUSTERED = b"OVSDB CLUSTER"


class Frame(NamedTuple):
    """An intact record: where its JSON is in the file, and up to `EDGE_BYTES` of each end."""

    offset: int
    size_bytes: int
    head: bytes
    tail: bytes

    @property
    def end(self) -> int:
        """The offset of the next record."""
        return self.offset + self.size_bytes


class FrameReader:
    """One pass over a file. It reads ahead, because each system call makes a thread wait for the interpreter lock."""

    def __init__(self, fd: int) -> None:
        self._fd = fd
        self._start, self._buffer = 0, b""

    def frame_at(self, start: int) -> Frame | None:
        """Return the record that begins at an offset, or None if it is incomplete or damaged."""
        header = _HEADER.match(self._read(start, _HEADER_BYTES))
        if header is None:
            return None
        offset, size_bytes = start + header.end(), int(header[1])
        digest, head, tail = hashlib.sha1(usedforsecurity=False), b"", b""
        for chunk in self.chunks(offset, size_bytes):
            digest.update(chunk)
            head += chunk[: EDGE_BYTES - len(head)]  # a chunk is short while the server is writing the record
            tail = (tail + chunk[-EDGE_BYTES:])[-EDGE_BYTES:]
        return Frame(offset, size_bytes, head, tail) if digest.hexdigest() == header[2].decode() else None

    def record(self, offset: int, size_bytes: int) -> dict[str, Any]:
        """Return the whole JSON of a record."""
        return parse_record(b"".join(self.chunks(offset, size_bytes)))

    def chunks(self, offset: int, size_bytes: int) -> Iterator[bytes]:
        """Yield a range of the file, as far as it exists."""
        end = offset + size_bytes
        while offset < end and (chunk := self._read(offset, min(_CHUNK_BYTES, end - offset))):
            offset += len(chunk)
            yield chunk

    def _read(self, offset: int, size_bytes: int) -> bytes:
        if not self._start <= offset <= self._start + len(self._buffer) - size_bytes:
            self._start, self._buffer = offset, os.pread(self._fd, max(size_bytes, _READ_AHEAD_BYTES), offset)
        return self._buffer[offset - self._start : offset - self._start + size_bytes]


def parse_record(record: bytes) -> dict[str, Any]:
    """Parse a record. The server does not check that a transaction's comment is UTF-8."""
    return dict(json.loads(record.decode(errors="replace")))


def is_clustered(file: Path) -> bool:
    """Whether a file is that of a Raft member. Raises `OSError`."""
    with file.open("rb") as opened:
        return opened.read(len(_CLUSTERED)) == _CLUSTERED
