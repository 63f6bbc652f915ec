"""`join` on a host that is already in a cluster: its certificate is valid, or the token must renew it."""

from __future__ import annotations

import asyncio
import random
from pathlib import Path

import pytest
from tests.interfaces.joining import serve_greeting, write_keys
from tests.waiting import eventually

from ovenbird.model.errors import OvenbirdError, Refused, UserError
from ovenbird.model.layout import Layout
from ovenbird.pki.ca import CertificateAuthority, fingerprint
from ovenbird.pki.certificate_renewal import is_certified
from ovenbird.pki.join_client import JoinClient
from ovenbird.pki.key_files import write_cas
from ovenbird.pki.tokens import Token


def host(root: Path, name: str, authority: CertificateAuthority) -> Layout:
    """Return a cluster host with its certificate."""
    layout = Layout(root)
    write_keys(layout.keys, authority, name, "10.0.0.2")
    layout.node_file.write_text(f"{name}\n")
    return layout


async def test_token_is_used_only_if_the_certificate_is_unusable(tmp_path: Path) -> None:
    address = f"127.{random.randint(1, 250)}.{random.randint(1, 250)}.1"
    now, before = CertificateAuthority.new("blue"), CertificateAuthority.new("blue")
    keys = write_keys(tmp_path / "central", now, "c1", address)
    write_cas(keys, now)
    serving = asyncio.create_task(serve_greeting(address, keys))

    def join_client(authority: CertificateAuthority, invited: str = "h2") -> JoinClient:
        words = {"cluster": "blue", "host": invited, "doors": (address,), "secret": "s"}
        return JoinClient(Token(authority=fingerprint(authority.certificate), **words))

    async def answers() -> bool:
        try:
            return bool(await asyncio.to_thread(join_client(now).verify_cluster))
        except OvenbirdError:
            return False

    async def certified(layout: Layout, asked: JoinClient) -> bool:
        return await asyncio.to_thread(is_certified, layout, asked)

    await eventually(answers, within_s=10)
    current, outdated = host(tmp_path / "current", "h2", now), host(tmp_path / "outdated", "h2", before)
    assert await certified(current, join_client(now))
    assert await certified(current, join_client(before)), (
        "a token from before the CA rotation must not invalidate the host"
    )
    with pytest.raises(Refused, match="h2 does not trust the current CA of cluster blue") as caught:
        await certified(outdated, join_client(now))
    assert "ovenbird host reset" in caught.value.hint
    with pytest.raises(UserError, match="the token is for h3, but this host is h2"):
        await certified(current, join_client(now, "h3"))
    (current.keys / "host.pem").unlink()
    assert not await certified(current, join_client(now))
    with pytest.raises(UserError, match="the token is for h3, but this host is h2"):
        await certified(current, join_client(now, "h3"))
    serving.cancel()
    await asyncio.gather(serving, return_exceptions=True)
