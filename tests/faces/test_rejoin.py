"""What `join` does on a host that is in a cluster already: its certificate counts, or the token must help it."""

from __future__ import annotations

import asyncio
import random
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from tests.faces.test_leaving import write_keys
from tests.waiting import eventually

from ovenbird.api.hosts.join_endpoint import make_join_app
from ovenbird.api.server import serve_tls
from ovenbird.model.cluster import Cluster
from ovenbird.model.errors import OvenbirdError, Refused, UserError
from ovenbird.model.layout import Layout
from ovenbird.pki.ca import CertificateAuthority, fingerprint
from ovenbird.pki.join_client import JoinClient
from ovenbird.pki.key_files import write_cas
from ovenbird.pki.renewal import is_certified
from ovenbird.pki.token import Token


def host(root: Path, name: str, authority: CertificateAuthority) -> Layout:
    """Return a host of a cluster with its certificate."""
    layout = Layout(root)
    write_keys(layout.keys, authority, name, "10.0.0.2")
    layout.node_file.write_text(f"{name}\n")
    return layout


async def test_a_token_helps_only_a_host_that_needs_it(tmp_path: Path) -> None:
    address = f"127.{random.randint(1, 250)}.{random.randint(1, 250)}.1"
    now, before = CertificateAuthority.new("blue"), CertificateAuthority.new("blue")
    keys = write_keys(tmp_path / "door", now, "c1", address)
    write_cas(keys, now)
    cluster = Cluster(name="blue", hosts=(), declared=True, tls=str(keys))
    service: Any = SimpleNamespace(cluster=cluster, store=SimpleNamespace(synced=False))
    serving = asyncio.create_task(serve_tls(make_join_app(service, lambda *_: asyncio.sleep(0)), address, keys))

    def door(authority: CertificateAuthority, invited: str = "h2") -> JoinClient:
        words = {"cluster": "blue", "host": invited, "doors": (address,), "secret": "s"}
        return JoinClient(Token(authority=fingerprint(authority.certificate), **words))

    async def answers() -> bool:
        try:
            return bool(await asyncio.to_thread(door(now).verify_cluster))
        except OvenbirdError:
            return False

    async def certified(layout: Layout, asked: JoinClient) -> bool:
        return await asyncio.to_thread(is_certified, layout, asked)

    await eventually(answers, within_s=10)
    well, left = host(tmp_path / "well", "h2", now), host(tmp_path / "left", "h2", before)
    assert await certified(well, door(now))
    assert await certified(well, door(before)), "a token from before the authority was replaced says nothing"
    with pytest.raises(Refused, match="h2 trusts another authority than cluster blue has now") as caught:
        await certified(left, door(now))
    assert "rm -r /etc/ovenbird/tls" in caught.value.hint
    (well.keys / "host.pem").unlink()
    assert not await certified(well, door(now))
    with pytest.raises(UserError, match="the token is for h3, and this host is h2"):
        await certified(well, door(now, "h3"))
    serving.cancel()
    await asyncio.gather(serving, return_exceptions=True)
