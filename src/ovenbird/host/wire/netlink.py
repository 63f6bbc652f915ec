"""The framing of messages and attributes that all netlink families share (netlink(7)). It is in host byte order."""

import struct
from collections.abc import Iterable, Iterator

ERROR, DONE = 2, 3
REPLACE, EXCLUSIVE, CREATE, DUMP = 0x100, 0x200, 0x400, 0x300
HEADER = struct.Struct("=IHHII")
ATTRIBUTE = struct.Struct("=HH")
_REQUEST = 1
_TYPE_MASK = 0x3FFF
_ERRNO = struct.Struct("=i")

Request = tuple[int, int, bytes]
"""The type, flags and body of a message."""


def encode(requests: Iterable[Request]) -> bytes:
    """Return the datagram of some requests, which are numbered from 0. Changes are answered only if they fail."""
    return b"".join(
        HEADER.pack(HEADER.size + len(body), kind, _REQUEST | flags, number, 0) + body
        for number, (kind, flags, body) in enumerate(requests)
    )


def messages(datagram: bytes) -> Iterator[tuple[int, int, bytes]]:
    """Yield the type, the number of the request, and the bytes of each message from the kernel."""
    at = 0
    while at < len(datagram):
        length, kind, _, number, _ = HEADER.unpack_from(datagram, at)
        yield kind, number, datagram[at : at + length]
        at += max(HEADER.size, (length + 3) & ~3)


def errno_of(message: bytes) -> int:
    """Return the error of an `ERROR` or `DONE` message, or 0."""
    return -int(_ERRNO.unpack_from(message, HEADER.size)[0])


def attribute(kind: int, value: bytes) -> bytes:
    """Return an attribute with its header and padding."""
    return ATTRIBUTE.pack(4 + len(value), kind) + value + b"\0\0\0"[: -len(value) % 4]


def attributes(message: bytes, at: int) -> dict[int, bytes]:
    """Return the attributes of a message from an offset on, by type. Each includes its header of four bytes."""
    found = {}
    while at < len(message):
        length, kind = ATTRIBUTE.unpack_from(message, at)
        found[kind & _TYPE_MASK] = message[at : at + length]
        at += (length + 3) & ~3
    return found
