"""A host can join while the central hosts restart their agents, as they do whenever another host joins."""

from __future__ import annotations

import asyncio
import random
import socket
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from tests.interfaces.test_leaving import write_keys

from ovenbird.api.hosts.join_endpoint import make_join_app
from ovenbird.api.server import serve_tls
from ovenbird.model.cluster import JOIN_PORT, Cluster
from ovenbird.pki.ca import CertificateAuthority, fingerprint
from ovenbird.pki.join_client import JoinClient
from ovenbird.pki.key_files import write_cas
from ovenbird.pki.token import Token


async def test_request_is_repeated_when_the_endpoint_closes_the_connection(tmp_path: Path) -> None:
    address, authority = f"127.{random.randint(1, 250)}.{random.randint(1, 250)}.1", CertificateAuthority.new("blue")
    keys = write_keys(tmp_path, authority, "c1", address)
    write_cas(keys, authority)
    token = Token(cluster="blue", host="h2", doors=(address,), authority=fingerprint(authority.certificate), secret="s")
    with socket.create_server((address, JOIN_PORT)) as stopping:
        stopping.settimeout(10)
        greeting = asyncio.create_task(asyncio.to_thread(JoinClient(token).verify_cluster))
        (await asyncio.to_thread(stopping.accept))[0].close()
    cluster = Cluster(name="blue", hosts=(), declared=True, tls=str(keys))
    service: Any = SimpleNamespace(cluster=cluster, store=SimpleNamespace(synced=False))
    serving = asyncio.create_task(serve_tls(make_join_app(service, lambda *_: asyncio.sleep(0)), address, keys))
    try:
        assert (await greeting)["certificate"] == authority.certificate
    finally:
        serving.cancel()
        await asyncio.gather(serving, return_exceptions=True)
