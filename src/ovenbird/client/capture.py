"""Reads a packet capture from the API."""

import http.client
import json
from collections.abc import Generator, Mapping
from contextlib import closing
from typing import Any

from ovenbird.client.client import Server, connection_to, decode_response, path_to
from ovenbird.model.errors import Unavailable

TIMEOUT_S = 45.0


def capture(server: Server, port: str, body: Mapping[str, Any]) -> Generator[dict[str, Any]]:
    """Yield the parts of a capture up to the last. Closing the iterator ends the capture. Raises the API's errors."""
    connection, headers = connection_to(server, TIMEOUT_S)
    with closing(connection):
        try:
            connection.request("POST", path_to("ports", port, "capture"), json.dumps(body), headers)
            response = connection.getresponse()
            if response.status != 200:
                decode_response(server, response.status, response.read())
            while not (part := json.loads(response.readline()))["is_last"]:
                yield part
        except (OSError, ValueError, http.client.HTTPException) as error:
            raise Unavailable(f"the connection to {server} was lost", code="no_server", evidence=str(error)) from None
    yield part
