"""OpenFlow bundles that stay open until they are needed. A bundle ends with its connection, and changes nothing."""

import asyncio
import struct
from collections.abc import Callable, Iterable
from pathlib import Path

from ovenbird.host.openflow.bridge_state import OPENFLOW15
from ovenbird.host.openflow.connection import ERROR, Connection, Message, framed

_CONTROL, _ADD = 33, 34
_CLOSE, _COMMIT, _DISCARD = 2, 4, 6
_ATOMIC_AND_ORDERED = 3


class Bundles(Connection):
    """A connection with any number of bundles. Each message has the number of its bundle as its transaction ID."""

    def __init__(self, path: Path) -> None:
        super().__init__(path, OPENFLOW15)
        self._awaited: dict[int, asyncio.Future[str]] = {}

    async def follow(self, on_error: Callable[[int], None]) -> None:
        """Receive replies until the connection fails. `on_error` gets each bundle that has failed or expired."""
        while True:
            kind, number, body = await self._next()
            if kind in (_CONTROL, ERROR) and (reply := self._awaited.pop(number, None)) and not reply.done():
                reply.set_result(f"OpenFlow error {body[:4].hex()}" if kind == ERROR else "")
            if kind == ERROR:
                on_error(number)

    def load(self, number: int, messages: Iterable[Message]) -> asyncio.Future[str]:
        """Fill a new bundle. The result is "", or why that has failed."""
        head = struct.pack("!I2xH", number, _ATOMIC_AND_ORDERED)
        inner = (framed(kind, number, body, OPENFLOW15) for kind, body in messages)
        self._writer.write(b"".join(framed(_ADD, number, head + each, OPENFLOW15) for each in inner))
        return self._control(number, _CLOSE)

    def commit(self, number: int) -> asyncio.Future[str]:
        """Apply a bundle. The result is "", or why nothing was applied."""
        return self._control(number, _COMMIT)

    def discard(self, number: int) -> None:
        """Drop a bundle that has not been committed."""
        self._write(_CONTROL, 0, struct.pack("!IHH", number, _DISCARD, _ATOMIC_AND_ORDERED))

    def apply(self, messages: Iterable[Message]) -> None:
        """Send messages outside any bundle. They take effect in order with all earlier requests."""
        self._writer.write(b"".join(framed(kind, 0, body, OPENFLOW15) for kind, body in messages))

    def _control(self, number: int, request: int) -> asyncio.Future[str]:
        self._write(_CONTROL, number, struct.pack("!IHH", number, request, _ATOMIC_AND_ORDERED))
        reply = self._awaited[number] = asyncio.get_running_loop().create_future()
        return reply
