"""Logs that hosts are told to send, for `ovenbird bundle`, and the form in which they do."""

from __future__ import annotations

import json
import zlib
from base64 import b85decode, b85encode
from collections.abc import Mapping
from dataclasses import dataclass

from ovenbird.model.host_requests import HostRequest

MARK = ":logs"
"""No host has such a name: the other marks are by host."""
MAX_UNPACKED_BYTES = 16 * 1024 * 1024
"""That is unpacked of one host's answer: a few bytes can be packed that give more than there is memory."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LogRequest(HostRequest):
    """Whose logs are wanted."""

    hosts: tuple[str, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class LogReport:
    """The ends of a host's logs, when it was told to send them last."""

    id: str
    packed: str = ""
    trouble: str = ""
    """Why there are none."""


def pack(logs: Mapping[str, str]) -> str:
    """Return logs as a host's facts have them."""
    return b85encode(zlib.compress(json.dumps(logs, ensure_ascii=False).encode(errors="replace"), 9)).decode()


def unpack(packed: str) -> dict[str, str]:
    """Return the logs that a host has sent, by name. Raises ValueError for what are none."""
    try:
        found = json.loads(zlib.decompressobj().decompress(b85decode(packed), MAX_UNPACKED_BYTES))
    except (zlib.error, RecursionError) as error:
        raise ValueError(str(error)) from None
    if not isinstance(found, dict):
        raise ValueError("no logs")
    return {str(name): str(each) for name, each in found.items()}
