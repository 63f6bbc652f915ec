"""Feeds bytes to a parser that reads from a Unix socket."""

import asyncio
import socket
import tempfile
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from ovenbird.ovsdb import OvsdbError

TURNS = 25
"""Turns of the event loop before each part: enough for the reader to send its next request."""
HANG_S = 30.0
Read = Callable[[Path, asyncio.Task], Awaitable[Any]]
"""Takes the socket's path, and the task that writes to the first connection."""


def played(parts: Sequence[bytes], read: Read) -> Any:
    """Return what `read` makes of the parts. Raises its exception, or the one that crashed any of its tasks."""
    tasks: list[asyncio.Task] = []

    def recorded(loop, coroutine, **options):
        tasks.append(asyncio.Task(coroutine, loop=loop, **options))
        return tasks[-1]

    with tempfile.TemporaryDirectory() as directory, socket.socket(socket.AF_UNIX) as listener:
        path = Path(directory, "socket")
        listener.bind(str(path))
        listener.listen()
        listener.setblocking(False)
        loop = asyncio.new_event_loop()
        loop.set_task_factory(recorded)
        try:
            return loop.run_until_complete(_exchange(listener, path, parts, read))
        finally:
            loop.close()
            for error in [task.exception() for task in tasks[1:] if task.done() and not task.cancelled()]:
                if error is not None and not isinstance(error, OvsdbError):
                    raise error


async def _exchange(listener: socket.socket, path: Path, parts: Sequence[bytes], read: Read) -> Any:
    writing = asyncio.create_task(_write(listener, parts))
    try:
        async with asyncio.timeout(HANG_S) as limit:
            return await read(path, writing)
    finally:
        assert not limit.expired(), "the parser waits after the end of its input"
        with await writing as connection:
            await _turns()
            assert _is_closed(connection), "the parser has left its socket open"


async def _write(listener: socket.socket, parts: Sequence[bytes]) -> socket.socket:
    loop = asyncio.get_running_loop()
    connection, _ = await loop.sock_accept(listener)
    listener.close()
    with suppress(ConnectionError):  # the reader has given up
        for part in parts:
            await _turns()
            await loop.sock_sendall(connection, part)
        await _turns()
        connection.shutdown(socket.SHUT_WR)
    await _turns()
    return connection


async def _turns() -> None:
    for _ in range(TURNS):
        await asyncio.sleep(0)


def _is_closed(connection: socket.socket) -> bool:
    try:
        while connection.recv(1 << 16):
            pass
    except BlockingIOError:
        return False
    except ConnectionResetError:
        pass
    return True
