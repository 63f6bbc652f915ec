"""Reads the event stream, and resumes it on the next central host when a connection ends."""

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
"""How much older an event can be than one delivered before it: clocks differ, and some events are recorded late."""
READ_TIMEOUT_S = 15.0
"""The server sends a keepalive every 5 s."""
RETRY_S = 1.0
MAX_KNOWN_IDS = 5000
"""Number of event ids that are remembered, to discard duplicates after resuming."""


def follow(
    client: Client, *, since_ms: int, known: Iterable[str], lost: Callable[[str], None]
) -> Iterator[dict[str, Any]]:
    """Yield events indefinitely, starting at `since_ms` and skipping the ids in `known`.

    `lost` is called once each time the connection is lost.
    """
    last, known, is_reported = "", deque(known, maxlen=MAX_KNOWN_IDS), False
    while True:
        for server in tuple(client.servers):
            try:
                for event in _read(server, f"after={last}" if last else f"since_ms={since_ms}"):
                    is_reported = False
                    if event and event["id"] not in known:
                        known.append(event["id"])
                        last = event["id"]
                        yield event
            except Unavailable as error:
                why = error.message
            except (OSError, http.client.HTTPException) as error:
                why = str(error) or type(error).__name__
            else:
                why = "the server closed the stream"
            if not is_reported:
                lost(f"{server}: {why}; reconnecting")
                is_reported = True
        time.sleep(RETRY_S)


def _read(server: Server, query: str) -> Iterator[dict[str, Any]]:
    """Yield the events of one stream, and {} for each keepalive. Raises OSError or the server's own error."""
    connection, headers = connection_to(server, READ_TIMEOUT_S)
    try:
        connection.request("GET", f"{PATH}?{query}", headers=headers)
        response = connection.getresponse()
        if response.status != 200:
            decode_response(server, response.status, response.read())
            raise OvenbirdError(f"{server} returned HTTP {response.status}")
        while line := response.readline():
            if line.startswith(b"data: "):
                yield json.loads(line[6:])
            elif line.startswith(b":"):
                yield {}
    finally:
        connection.close()
