"""The request for hosts' logs that `ovenbird bundle` makes, and the encoding of the response."""

import json
import zlib
from base64 import b85decode, b85encode
from collections.abc import Mapping
from dataclasses import dataclass

from ovenbird.model.records.requests import HostRequest

PATH = "/v1/logs"
"""Where a host sends its logs on a central host's API."""
MAX_PACKED_CHARS = 64 * 1024
MAX_UNPACKED_BYTES = 16 * 1024 * 1024
"""Limit on the decompressed size of one host's response, which guards against a decompression bomb."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LogRequest(HostRequest):
    """A request for the logs of some hosts."""

    hosts: tuple[str, ...]
    send_to: str = ""
    """The central host that receives the logs. Without one, they are in the host report."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LogReport:
    """The tails of a host's logs, in response to the latest `LogRequest`."""

    id: str
    packed: str = ""
    """Empty if they were sent to `LogRequest.send_to`."""
    trouble: str = ""
    """Why the logs could not be collected."""


def pack(logs: Mapping[str, str]) -> str:
    """Compress and encode logs."""
    return b85encode(zlib.compress(json.dumps(logs, ensure_ascii=False).encode(errors="replace"), 9)).decode()


def unpack(packed: str) -> dict[str, str]:
    """Decode the logs that a host has sent, keyed by name. Raises ValueError for invalid data."""
    try:
        found = json.loads(zlib.decompressobj().decompress(b85decode(packed), MAX_UNPACKED_BYTES))
    except (zlib.error, RecursionError) as error:
        raise ValueError(str(error)) from None
    if not isinstance(found, dict):
        raise ValueError("the data does not contain logs")
    return {_encodable(name): _encodable(each) for name, each in found.items()}


def _encodable(value: object) -> str:
    return str(value).encode(errors="replace").decode()  # JSON can encode lone surrogates
