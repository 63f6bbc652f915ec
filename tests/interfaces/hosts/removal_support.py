"""What `test_removal.py` shares with other tests."""

import contextlib
import json
import ssl
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

from ovenbird.model.cluster import JOIN_PORT, KEY_FILES


def ask_to_leave(address: str, trusted: Path, own: Path | None, source: str = "127.0.0.1", **body: str) -> Any:
    context = ssl.create_default_context(cafile=trusted / KEY_FILES[0])
    if own is not None:
        context.load_cert_chain(own / KEY_FILES[1], own / KEY_FILES[2])
    connection = HTTPSConnection(address, JOIN_PORT, timeout=10, source_address=(source, 0), context=context)
    with contextlib.closing(connection):
        connection.request("POST", "/v1/leave", json.dumps({"extensions": {"host": "g1"}, "force": True, **body}))
        return json.loads(connection.getresponse().read())
