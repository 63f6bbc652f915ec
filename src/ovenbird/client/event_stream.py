"""Reads the stream of events, from one central host after the other: where one ends, the next one goes on."""

from __future__ import annotations

import http.client
import json
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from ovenbird.client.client import Client, Server, connection_to, decode_response
from ovenbird.model.errors import OvenbirdError, Unavailable

PATH = "/v1/events/stream"
MAX_DELAY_MS = 10_000
"""By so much an event may be older than one that was told before it: hosts' clocks differ, and some are told late."""
READ_TIMEOUT_S = 15.0
"""A server says every 5 s that it is still there."""
RETRY_S = 1.0
MAX_KNOWN_IDS = 5000
"""Ids of events that were read: when a stream is taken up again, some come twice."""


def follow(
    client: Client, *, since_ms: int, known: Iterable[str], lost: Callable[[str], None]
) -> Iterator[dict[str, Any]]:
    """Yield events as they happen, first those since then that are not `known` by their ids, for ever.

    `lost` is told when the connection is, once each time.
    """
    last, known, told = "", deque(known, maxlen=MAX_KNOWN_IDS), False
    while True:
        for server in tuple(client.servers):
            try:
                for event in _read(server, f"after={last}" if last else f"since_ms={since_ms}"):
                    told = False
                    if event and event["id"] not in known:
                        known.append(event["id"])
                        last = event["id"]
                        yield event
            except Unavailable as error:
                why = error.message
            except (OSError, http.client.HTTPException) as error:
                why = str(error) or type(error).__name__
            else:
                why = "it has ended the stream"
            if not told:
                lost(f"{server}: {why}; trying again")
                told = True
        time.sleep(RETRY_S)


def _read(server: Server, query: str) -> Iterator[dict[str, Any]]:
    """Yield the events of one stream, and {} for each sign that it lives. Raises OSError, or the server's own error."""
    connection, headers = connection_to(server, READ_TIMEOUT_S)
    try:
        connection.request("GET", f"{PATH}?{query}", headers=headers)
        response = connection.getresponse()
        if response.status != 200:
            decode_response(server, response.status, response.read())
            raise OvenbirdError(f"{server} answered HTTP {response.status}")
        while line := response.readline():
            if line.startswith(b"data: "):
                yield json.loads(line[6:])
            elif line.startswith(b":"):
                yield {}
    finally:
        connection.close()
