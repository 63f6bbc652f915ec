"""Serves SB to one ovn-trace, and notices when what it has read is out of date.

In the flows that it serves, routers build neighbor solicitations, but do not send them. ovn-trace leaves the addresses
and the hop limit of the original packet in a solicitation. Every router on the network would therefore forward it and
solicit again, until ovn-trace overflows its stack. A low hop limit does not prevent that, because the replies and
errors of routers have their own.
"""

import asyncio
import json
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path
from typing import Any

from ovenbird.ovsdb.framing import JsonStream
from ovenbird.ovsdb.remotes import READ_BYTES, Tls, open_streams, parse_remote
from ovenbird.process.tasks import first_of

_SOLICITATION = re.compile(rb'(nd_ns \{[^}"]*)output; *\}')
_UPDATE = re.compile(rb'"method":"(?:update3|monitor_canceled)"')
"""SB has changed or was replaced. The database `_Server`, whose index changes with every commit, sends `update2`."""
# These change while nothing else does. ovn-trace monitors them, but does not read them.
_UNUSED_TABLES = frozenset({"SB_Global", "Chassis_Private", "Connection", "BFD"})
_UNUSED_COLUMN = "timestamp"
KEEPALIVE_S = 2.0


class TraceProxy:
    """Stands for one member of SB."""

    def __init__(self, remote: str, tls: Tls | None) -> None:
        self.outdated = asyncio.Event()
        """Set when SB has changed, or the connection has ended."""
        self.is_loaded = False
        """Once the owner has set this, no change is passed on: ovn-trace builds its tables only once."""
        self._remote = remote
        self._tls = tls

    @asynccontextmanager
    async def listening(self, path: Path) -> AsyncIterator[None]:
        """Serve on a Unix socket. ovn-trace exits when its connection is closed, so it never outlives this process."""
        sessions: list[asyncio.Task[None]] = []
        listener = await asyncio.start_unix_server(
            lambda *ends: sessions.append(asyncio.create_task(self._serve(*ends))), path
        )
        try:
            yield
        finally:
            listener.close()
            for session in sessions:
                session.cancel()
            await asyncio.gather(*sessions, return_exceptions=True)

    async def _serve(self, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        with closing(client), suppress(OSError):  # ovn-trace reports a closed connection
            replies, server = await open_streams(parse_remote(self._remote), self._tls)
            with closing(server), suppress(OSError):
                await first_of(_forward_requests(requests, server), self._forward_replies(replies, client))
            self.outdated.set()
            # An ovn-trace that is building its tables can still serve the waiting trace.
            await asyncio.Event().wait()

    async def _forward_replies(self, source: asyncio.StreamReader, destination: asyncio.StreamWriter) -> None:
        rest = b""
        while data := await source.read(READ_BYTES):
            complete, brace, rest = (rest + data).rpartition(b"}")  # it ends both an action and a message
            if _UPDATE.search(complete):
                self.outdated.set()
            if self.is_loaded and self.outdated.is_set():
                return
            destination.write(_SOLICITATION.sub(rb"\1}", complete + brace))
            await destination.drain()


async def _forward_requests(source: asyncio.StreamReader, server: asyncio.StreamWriter) -> None:
    """Also keep the connection active: ovn-trace answers no inactivity probe while it builds its tables."""
    stream = JsonStream()
    while not source.at_eof():
        try:
            async with asyncio.timeout(KEEPALIVE_S):
                messages = stream.feed(await source.read(READ_BYTES))
        except TimeoutError:
            messages = []
        server.write(f"{''.join(json.dumps(_narrowed(message)) for message in messages)} ".encode())


def _narrowed(message: dict[str, Any]) -> dict[str, Any]:
    if message.get("method") == "monitor_cond_since":
        tables = {name: requests for name, requests in message["params"][2].items() if name not in _UNUSED_TABLES}
        for request in (request for requests in tables.values() for request in requests):
            request["columns"] = [column for column in request["columns"] if column != _UNUSED_COLUMN]
        message["params"][2] = tables
    return message
