"""Runs `ovs-appctl` commands directly over a daemon's control socket (JSON-RPC 1.0; ovs-appctl(8))."""

import asyncio
import json
import socket
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ovenbird.ovsdb.errors import DeadlineExceeded, ProtocolError, UnixctlError
from ovenbird.ovsdb.framing import JsonStream
from ovenbird.ovsdb.remotes import READ_BYTES, describe


async def unixctl(path: str | Path, command: str, *args: str, timeout_s: float) -> str:
    """Run a command and return its output.

    Raises DeadlineExceeded, or UnixctlError if the daemon is not running or rejects the command.
    """
    try:
        async with asyncio.timeout(timeout_s):
            reply = await _ask(str(path), {"id": 0, "method": command, "params": list(args)})
    except TimeoutError as error:
        raise DeadlineExceeded(f"{path}: {command}: no response within {timeout_s:g} s") from error
    except OSError as error:
        raise UnixctlError(f"{path}: {command}: {describe(error)}") from error
    if reply.get("error") is not None:
        raise UnixctlError(f"{path}: {command}: {str(reply['error']).strip()}")
    return str(reply.get("result", ""))


async def _ask(path: str, request: dict[str, Any]) -> dict[str, Any]:
    # Agents poll their daemons this way, and a stream with its transport would double the cost.
    loop = asyncio.get_running_loop()
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as control:
        await loop.sock_connect(control, path)
        await loop.sock_sendall(control, json.dumps(request).encode())
        stream = JsonStream()
        while data := await loop.sock_recv(control, READ_BYTES):
            for message in stream.feed(data):
                return message
            await asyncio.sleep(0)  # receiving does not yield while a long reply keeps arriving
    raise ProtocolError(f"{path}: {request['method']}: connection closed without a response")


@dataclass(frozen=True, slots=True)
class AppCtl:
    """A daemon's control socket, with a timeout for each command."""

    path: str | Path
    timeout_s: float = 5.0

    async def run(self, command: str, *args: str) -> str:
        """Run a command. Raises the same errors as `unixctl`."""
        return await unixctl(self.path, command, *args, timeout_s=self.timeout_s)
