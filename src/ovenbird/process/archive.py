"""Reads tar archives (backups and support bundles) in one pass, in constant memory and within fixed limits.

A few kilobytes can unpack to more than fits on a disk, and `tarfile` reads extended headers completely, whatever size
they declare. Every declared size is therefore checked before the data is read.
"""

import bz2
import gzip
import lzma
import os
import tarfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, cast

from ovenbird.model.errors import UserError

MIB = 1024 * 1024
LIMIT_MIB = 2048
LIMIT_VARIABLE = "OVENBIRD_UNPACK_LIMIT_MIB"
MAX_MEMBERS = 10_000
MAX_HEADER_BYTES = 4096
"""Per member, including extended headers. Ovenbird's own archives need at most 1,536."""
_DECOMPRESSORS: dict[bytes, Callable[[IO[bytes]], Any]] = {
    b"\x1f\x8b": gzip.open,
    b"BZh": bz2.open,
    b"\xfd7zXZ": lzma.open,
}
_READ_ERRORS = (tarfile.TarError, zlib.error, lzma.LZMAError, OSError, EOFError, ValueError, IndexError, MemoryError)


class BadArchive(Exception):
    """A file is not an intact Ovenbird archive; the message says why."""


@dataclass(frozen=True, slots=True)
class Member:
    """A regular file in an archive."""

    name: str
    size_bytes: int
    chunks: Iterator[bytes]
    """Readable until the next member is requested."""

    def read(self, most_bytes: int) -> bytes:
        """Return the content in one piece."""
        if self.size_bytes > most_bytes:
            raise BadArchive(f"{self.name} has {self.size_bytes} bytes; the limit is {most_bytes / MIB:g} MiB")
        return b"".join(self.chunks)


def is_archive(file: Path) -> bool:
    """Whether a file begins like a tar archive or like compressed data."""
    with file.open("rb") as opened:
        start = opened.read(tarfile.BLOCKSIZE)
    return start.startswith(tuple(_DECOMPRESSORS)) or start[257:262] == b"ustar"


def members(file: Path, limit_mib: int | None = None) -> Iterator[Member]:
    """Yield the regular files of an archive. Its checksum is verified after the last one.

    Raises BadArchive, or UserError `archive_too_large`.
    """
    limit_mib = limit_mib or _configured_limit_mib()
    with _reading(), file.open("rb") as raw:
        start = raw.peek()
        stream = next((opened(raw) for magic, opened in _DECOMPRESSORS.items() if start.startswith(magic)), raw)
        window = _Window(stream, MAX_HEADER_BYTES)
        with tarfile.open(fileobj=cast("IO[bytes]", window), mode="r:") as archive:
            for count, entry in enumerate(iter(archive.next, None), 1):
                _check(archive, entry, count)
                if archive.offset > limit_mib * MIB:  # the offset of the next header
                    raise _too_large(file, entry.name, archive.offset, limit_mib)
                window.end = archive.offset + MAX_HEADER_BYTES
                if entry.isreg():
                    yield Member(entry.name, entry.size, _chunks(archive, entry))
                entry.pax_headers = {}  # tarfile keeps every entry
        if any(window.last_read):  # tarfile takes an invalid header for the end of the archive
            raise BadArchive("a member's header is invalid")
        _verify_checksum(stream)


@dataclass(slots=True)
class _Window:
    """A stream that `tarfile` can read only up to `end`."""

    stream: IO[bytes]
    end: int
    last_read: bytes = b""

    def read(self, size: int) -> bytes:
        if not 0 <= size <= self.end - self.tell():
            raise BadArchive(f"a member's headers exceed the limit of {MAX_HEADER_BYTES} bytes")
        self.last_read = self.stream.read(size)
        return self.last_read

    def seek(self, position: int) -> int:
        if not self.tell() <= position <= self.end:
            raise BadArchive("a member's size is invalid")
        return self.stream.seek(position)

    def tell(self) -> int:
        return self.stream.tell()

    def seekable(self) -> bool:
        return True


def _check(archive: tarfile.TarFile, entry: tarfile.TarInfo, count: int) -> None:
    if count > MAX_MEMBERS:
        raise BadArchive(f"it exceeds the limit of {MAX_MEMBERS} members")
    if entry.issparse():
        raise BadArchive(f"{entry.name} is a sparse file")
    if archive.pax_headers:  # they accumulate, and are copied for each member
        raise BadArchive("it has global extended headers")
    if entry.isreg() and not 0 <= entry.size <= archive.offset - entry.offset_data:
        raise BadArchive(f"the size of {entry.name} is invalid")


def _chunks(archive: tarfile.TarFile, entry: tarfile.TarInfo) -> Iterator[bytes]:
    with _reading():
        content = cast("IO[bytes]", archive.extractfile(entry))
        while chunk := content.read(MIB):
            yield chunk


def _verify_checksum(stream: IO[bytes]) -> None:
    """Read the padding after the last member: decompressors compare the checksum at the end of their data."""
    try:
        stream.read(MIB)
    except gzip.BadGzipFile as error:
        if not str(error).startswith("Not a gzipped file"):  # trailing text, which gzip(1) ignores, too
            raise


@contextmanager
def _reading() -> Iterator[None]:
    try:
        yield
    except _READ_ERRORS as error:
        raise BadArchive(str(error) or type(error).__name__) from error


def _configured_limit_mib() -> int:
    text = os.environ.get(LIMIT_VARIABLE) or str(LIMIT_MIB)
    if not (text.isascii() and text.isdigit() and len(text) < 16 and int(text) > 0):
        hint = f"give a number of MiB, such as {2 * LIMIT_MIB}"
        raise UserError(f"{LIMIT_VARIABLE}={text} is not a size", code="usage", subject=LIMIT_VARIABLE, hint=hint)
    return int(text)


def _too_large(file: Path, name: str, size_bytes: int, limit_mib: int) -> UserError:
    return UserError(
        f"{file} unpacks to more than the limit of {limit_mib} MiB",
        code="archive_too_large",
        subject=str(file),
        evidence=f"{size_bytes // MIB + 1} MiB up to and including {name}",
        hint=f"if you trust the file, raise the limit: {LIMIT_VARIABLE}=SIZE ovenbird ...",
    )
