"""`join` on a host that is already in a cluster: its certificate is valid, or the token must renew it."""

import asyncio
import contextlib
import random
from pathlib import Path

import pytest
from tests.interfaces.joining import serve_greeting, serves_joins, write_keys
from tests.waiting import eventually

from ovenbird.cli.hosts.preflight import Preflight
from ovenbird.install.join import check_same_cluster
from ovenbird.install.this_host import ThisHost
from ovenbird.model.cluster import Cluster
from ovenbird.model.errors import Refused, Unavailable, UserError
from ovenbird.model.layout import Layout
from ovenbird.pki import join_client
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


@contextlib.asynccontextmanager
async def central_host(directory: Path, authority: CertificateAuthority):
    """Serve the join endpoint with this CA, and yield its address."""
    address = f"127.{random.randint(1, 250)}.{random.randint(1, 250)}.{random.randint(1, 250)}"
    keys = write_keys(directory, authority, directory.name, address)
    write_cas(keys, authority)
    serving = asyncio.create_task(serve_greeting(address, keys))
    try:
        await eventually(lambda: serves_joins(address), within_s=10)
        yield address
    finally:
        serving.cancel()
        await asyncio.gather(serving, return_exceptions=True)


def client_of(authority: CertificateAuthority, *doors: str, invited: str = "h2") -> JoinClient:
    words = {"cluster": "blue", "host": invited, "doors": doors, "secret": "s"}
    return JoinClient(Token(authority=fingerprint(authority.certificate), **words))


async def certified(layout: Layout, asked: JoinClient, *, replace_ca: bool = False) -> bool:
    return await asyncio.to_thread(is_certified, layout, asked, replace_ca=replace_ca)


async def test_token_is_used_only_if_the_certificate_is_unusable(tmp_path: Path) -> None:
    now, before = CertificateAuthority.new("blue"), CertificateAuthority.new("blue")
    current, outdated = host(tmp_path / "current", "h2", now), host(tmp_path / "outdated", "h2", before)
    async with central_host(tmp_path / "c1", now) as address:
        assert await certified(current, client_of(now, address))
        assert await certified(current, client_of(before, address)), (
            "a token from before the CA rotation must not invalidate the host"
        )
        with pytest.raises(Refused, match="h2 does not trust the current CA of cluster blue") as caught:
            await certified(outdated, client_of(now, address))
        assert "ovenbird host reset" in caught.value.hint
        with pytest.raises(UserError, match="the token is for h3, but this host is h2"):
            await certified(current, client_of(now, address, invited="h3"))
        (current.keys / "host.pem").unlink()
        assert not await certified(current, client_of(now, address))
        with pytest.raises(UserError, match="the token is for h3, but this host is h2"):
            await certified(current, client_of(now, address, invited="h3"))


async def test_ca_is_replaced_although_the_first_central_host_has_the_former_one(tmp_path: Path) -> None:
    """That host can be the one that joins."""
    now, before = CertificateAuthority.new("blue"), CertificateAuthority.new("blue")
    outdated = host(tmp_path / "outdated", "h2", before)
    async with central_host(tmp_path / "h2", before) as first, central_host(tmp_path / "h3", now) as second:
        with pytest.raises(Refused, match="does not trust the current CA"):
            await certified(outdated, client_of(now, first, second))
        assert not await certified(outdated, client_of(now, first, second), replace_ca=True)


async def test_replacing_the_ca_with_an_outdated_token_is_an_error(tmp_path: Path) -> None:
    first, second, now = (CertificateAuthority.new("blue") for _ in range(3))
    async with central_host(tmp_path / "c1", now) as address:
        with pytest.raises(UserError) as caught:
            await certified(host(tmp_path / "outdated", "h2", first), client_of(second, address), replace_ca=True)
    assert caught.value.code == "another_cluster"


async def test_outdated_token_is_named_while_another_central_host_is_down(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(join_client, "RESTART_S", 0)
    now, before = CertificateAuthority.new("blue"), CertificateAuthority.new("blue")
    async with central_host(tmp_path / "c1", now) as address:
        with pytest.raises(Unavailable) as caught:
            await asyncio.to_thread(client_of(before, address, "127.251.0.1").verify_cluster)
    assert "ovenbird host add h2" in caught.value.hint


def test_ca_is_not_replaced_while_the_cluster_of_the_token_is_unknown(monkeypatch) -> None:
    monkeypatch.setattr(join_client, "RESTART_S", 0)
    cluster, client = Cluster(name="blue", hosts=()), client_of(CertificateAuthority.new("blue"), "127.251.0.1")
    check_same_cluster(cluster, client, replace_ca=False)
    with pytest.raises(Unavailable):
        check_same_cluster(cluster, client, replace_ca=True)


def test_join_says_that_no_central_host_answers(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(join_client, "RESTART_S", 0)
    client = client_of(CertificateAuthority.new("blue"), "127.251.0.1")
    found = ThisHost(name="h2", address="127.0.0.1", interface="lo", mtu=1500, uplinks={})
    with pytest.raises(Unavailable):
        Preflight(ignore_firewall=True).joining_host(client, found, [], Layout(tmp_path))
