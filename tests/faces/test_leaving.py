"""Who may ask the door to be let go: a host of the cluster, for itself alone."""

from __future__ import annotations

import asyncio
import contextlib
import json
import random
import ssl
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

import pytest
from tests.waiting import eventually

from ovenbird.api.hosts.door import make_door
from ovenbird.api.server import serve_tls
from ovenbird.join.authority import Authority, new_key, request
from ovenbird.join.key_files import write_host
from ovenbird.model.cluster import DOOR_PORT, KEY_FILES


def write_keys(directory: Path, authority: Authority, host: str, address: str) -> Path:
    key = new_key()
    certificate = authority.sign(request(key, host), host, address)
    write_host(directory, key=key, certificate=certificate, trusted=authority.certificate)
    return directory


def ask_to_leave(address: str, trusted: Path, own: Path | None) -> Any:
    context = ssl.create_default_context(cafile=trusted / KEY_FILES[0])
    if own is not None:
        context.load_cert_chain(own / KEY_FILES[1], own / KEY_FILES[2])
    with contextlib.closing(HTTPSConnection(address, DOOR_PORT, timeout=10, context=context)) as connection:
        connection.request("POST", "/v1/leave", json.dumps({"host": "h3"}))
        return json.loads(connection.getresponse().read())


async def test_a_host_is_known_by_its_certificate(tmp_path: Path) -> None:
    address = f"127.{random.randint(1, 250)}.{random.randint(1, 250)}.1"
    authority = Authority.new("ours")
    first = write_keys(tmp_path / "h1", authority, "h1", address)
    second = write_keys(tmp_path / "h2", authority, "h2", "10.0.0.2")
    strange = write_keys(tmp_path / "other", Authority.new("theirs"), "h2", "10.0.0.2")

    async def remove(host: str, force: bool) -> Any:
        return {"left": host}

    service: Any = None  # what joins asks it, what leaves does not
    serving = asyncio.create_task(serve_tls(make_door(service, remove), address, first))

    async def asked(own: Path | None) -> Any:
        return await asyncio.to_thread(ask_to_leave, address, first, own)

    async def answers() -> bool:
        with contextlib.suppress(ConnectionRefusedError):
            return bool(await asked(second))
        return False

    await eventually(answers, within_s=10)
    assert await asked(second) == {"left": "h2"}
    assert (await asked(None))["error"]["code"] == "no_certificate"
    with pytest.raises((ssl.SSLError, ConnectionError)):
        await asked(strange)
    serving.cancel()
    await asyncio.gather(serving, return_exceptions=True)
