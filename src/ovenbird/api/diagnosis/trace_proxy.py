"""Serves SB to one ovn-trace, and notices when what it has read is out of date.

In the flows that it serves, routers build neighbor solicitations, but do not send them. ovn-trace leaves the addresses
and the hop limit of the original packet in a solicitation. Every router on the network would therefore forward it and
solicit again, until ovn-trace overflows its stack. A low hop limit does not prevent that, because the replies and
errors of routers have their own.
"""

import asyncio
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path

from ovenbird.ovsdb.remotes import READ_BYTES, Tls, open_streams, parse_remote
from ovenbird.process.tasks import first_of

_SOLICITATION = re.compile(rb'(nd_ns \{[^}"]*)output; *\}')
_UPDATE = b'"method":"update'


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
                await first_of(self._forward(requests, server), self._forward(replies, client))
            self.outdated.set()
            # SB drops an ovn-trace that is slow to build its tables, but that one can still serve the waiting trace.
            await asyncio.Event().wait()

    async def _forward(self, source: asyncio.StreamReader, destination: asyncio.StreamWriter) -> None:
        rest = b""
        while data := await source.read(READ_BYTES):
            complete, brace, rest = (rest + data).rpartition(b"}")  # it ends both an action and a message
            if _UPDATE in complete:
                self.outdated.set()
            if self.is_loaded and self.outdated.is_set():
                return
            destination.write(_SOLICITATION.sub(rb"\1}", complete + brace))
            await destination.drain()
