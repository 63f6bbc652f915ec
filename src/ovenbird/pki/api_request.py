"""Sends a request to the API of another host without a thread, which would delay the agent's exit."""

import asyncio
from typing import Any

from ovenbird.model.untrusted_json import read_object

_MAX_RESPONSE_BYTES = 64 * 1024


async def request_json(
    streams: tuple[asyncio.StreamReader, asyncio.StreamWriter], method: str, path: str, body: str = ""
) -> Any:
    """Return the body of the response, whatever its status, and close the streams. Raises `OSError`, `ValueError`."""
    reader, writer = streams
    try:
        writer.write(f"{method} {path} HTTP/1.0\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        received = b""
        while len(received) < _MAX_RESPONSE_BYTES and (more := await reader.read(_MAX_RESPONSE_BYTES)):
            received += more
    finally:
        writer.transport.abort()
    return read_object(received.partition(b"\r\n\r\n")[2].decode())
