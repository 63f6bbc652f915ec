"""Serves SB to ovn-trace with flows in which routers build neighbor solicitations, but do not send them.

ovn-trace leaves the addresses and the hop limit of the original packet in a solicitation. Every router on the network
therefore forwards it and solicits again, until ovn-trace overflows its stack. A low hop limit does not prevent that,
because the replies and errors of routers have their own.
"""

import asyncio
import re
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path

from ovenbird.ovsdb.remotes import READ_BYTES, Tls, open_streams, parse_remote
from ovenbird.process.tasks import first_of

_SOLICITATION = re.compile(rb'(nd_ns \{[^}"]*)output; *\}')


@asynccontextmanager
async def without_solicitations(remote: str, tls: Tls | None, run_dir: Path) -> AsyncIterator[str]:
    """Yield a remote that stands for this one. Only this user can connect to it."""

    async def serve(requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        with closing(client), suppress(OSError):  # ovn-trace reports a closed connection
            replies, server = await open_streams(parse_remote(remote), tls)
            with closing(server):
                await first_of(_forward(requests, server), _forward(replies, client))

    sessions: list[asyncio.Task[None]] = []
    with tempfile.TemporaryDirectory(prefix="trace-", dir=run_dir) as folder:
        path = f"{folder}/sb.sock"
        listener = await asyncio.start_unix_server(
            lambda *ends: sessions.append(asyncio.create_task(serve(*ends))), path
        )
        try:
            yield f"unix:{path}"
        finally:
            listener.close()
            for session in sessions:
                session.cancel()
            await asyncio.gather(*sessions, return_exceptions=True)


async def _forward(source: asyncio.StreamReader, destination: asyncio.StreamWriter) -> None:
    rest = b""
    while data := await source.read(READ_BYTES):
        complete, brace, rest = (rest + data).rpartition(b"}")  # it ends both an action and a message
        destination.write(_SOLICITATION.sub(rb"\1}", complete + brace))
        await destination.drain()
