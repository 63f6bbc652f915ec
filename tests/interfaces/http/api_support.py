"""What `test_api.py` shares with other tests."""

import http.client
import json
import socket
from pathlib import Path

from ovenbird.client.client import Client

NETWORK = """\
kind: Network
name: blue
spec: {cidr: 192.168.1.0/24}
---
kind: Port
name: vm1
spec: {network: blue, address: 192.168.1.11}
"""


def files(*texts):
    return [{"file": f"{number}.yaml", "text": text} for number, text in enumerate(texts, 1)]


def raw(path: Path, request: bytes) -> tuple[int, dict]:
    """Send raw bytes. Return the response's status and JSON body."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(20)
        connection.connect(str(path))
        connection.sendall(request)
        response = http.client.HTTPResponse(connection)
        response.begin()
        return response.status, json.loads(response.read())


def ask(path: Path, method: str, target: str, body: bytes = b"") -> tuple[int, dict]:
    head = f"{method} {target} HTTP/1.1\r\nHost: x\r\nContent-Length: {len(body)}\r\nConnection: close\r\n\r\n"
    return raw(path, head.encode() + body)


def names(api: Client) -> set[str]:
    return {f"{one['kind']}/{one['name']}" for one in api.get("/v1/objects")["objects"]}
