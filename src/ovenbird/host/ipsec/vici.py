"""A client for VICI, the control protocol of strongSwan (src/libcharon/plugins/vici/README.md in its source).

Debian's AppArmor profile confines swanctl(8) to the files and the socket of the distribution's own charon.
"""

import asyncio
import io
from collections.abc import Mapping
from contextlib import closing
from typing import Any

from ovenbird.model.errors import Refused, Unavailable

TIMEOUT_S = 3.0
_REQUEST, _RESPONSE, _REGISTER, _CONFIRM, _EVENT = 0, 1, 3, 5, 7
_SECTION_START, _SECTION_END, _KEY_VALUE, _LIST_START, _LIST_ITEM, _LIST_END = (bytes([code]) for code in range(1, 7))

Message = dict[str, Any]
"""The values are strings, lists of strings, and messages."""


def request_bytes(command: str, message: Mapping[str, Any]) -> bytes:
    """Return a command as it is sent."""
    return _packet(_REQUEST, command, _encode(message))


async def request(path: str, command: str, message: Mapping[str, Any], *, event: str = "") -> list[Message]:
    """Run a command, and return the events that it streams, then its response. Raises Unavailable or Refused."""
    try:
        async with asyncio.timeout(TIMEOUT_S):
            reader, writer = await asyncio.open_unix_connection(path)
            with closing(writer):
                writer.write((_packet(_REGISTER, event) if event else b"") + request_bytes(command, message))
                messages = await _read_until_response(reader)
    except (OSError, EOFError, ValueError, IndexError) as error:
        raise Unavailable("strongSwan does not respond", subject=path, evidence=str(error)) from error
    if messages[-1].get("success") == "no":
        raise Refused(f"strongSwan rejected {command}: {messages[-1].get('errmsg')}", subject=path)
    return messages


async def _read_until_response(reader: asyncio.StreamReader) -> list[Message]:
    events: list[Message] = []
    while True:
        packet = io.BytesIO(await reader.readexactly(int.from_bytes(await reader.readexactly(4))))
        kind = packet.read(1)[0]
        if kind == _RESPONSE:
            return [*events, _decode(packet)]
        if kind == _EVENT:
            _read_text(packet, 1)
            events.append(_decode(packet))
        elif kind != _CONFIRM:
            raise ValueError(f"unexpected packet type {kind}")


def _packet(kind: int, name: str, body: bytes = b"") -> bytes:
    content = bytes([kind]) + _text(name, 1) + body
    return len(content).to_bytes(4) + content


def _text(text: str, length_bytes: int) -> bytes:
    return len(text.encode()).to_bytes(length_bytes) + text.encode()


def _read_text(packet: io.BytesIO, length_bytes: int) -> str:
    return packet.read(int.from_bytes(packet.read(length_bytes))).decode(errors="replace")


def _encode(message: Mapping[str, Any]) -> bytes:
    parts = []
    for key, value in message.items():
        if isinstance(value, str):
            parts += [_KEY_VALUE, _text(key, 1), _text(value, 2)]
        elif isinstance(value, Mapping):
            parts += [_SECTION_START, _text(key, 1), _encode(value), _SECTION_END]
        else:
            parts += [_LIST_START, _text(key, 1), *(_LIST_ITEM + _text(item, 2) for item in value), _LIST_END]
    return b"".join(parts)


def _decode(packet: io.BytesIO) -> Message:
    message: Message = {}
    while (element := packet.read(1)) not in (b"", _SECTION_END):
        key = _read_text(packet, 1)
        if element == _SECTION_START:
            message[key] = _decode(packet)
        elif element == _KEY_VALUE:
            message[key] = _read_text(packet, 2)
        else:
            message[key] = []
            while packet.read(1) == _LIST_ITEM:
                message[key].append(_read_text(packet, 2))
    return message
