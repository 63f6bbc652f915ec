"""Hosts can join at the same time, although the agents restart to follow the new configuration."""

import asyncio
import random
import socket
from pathlib import Path

import pytest
from tests.interfaces.joining import joinable, serve_greeting, write_keys
from tests.waiting import eventually

from ovenbird.agent import cluster_config
from ovenbird.model.cluster import JOIN_PORT, Cluster, Database
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client
from ovenbird.pki.ca import CertificateAuthority, fingerprint
from ovenbird.pki.join_client import JoinClient
from ovenbird.pki.key_files import write_cas
from ovenbird.pki.tokens import Token


async def test_request_is_repeated_when_the_endpoint_closes_the_connection(tmp_path: Path) -> None:
    address, authority = f"127.{random.randint(1, 250)}.{random.randint(1, 250)}.1", CertificateAuthority.new("blue")
    keys = write_keys(tmp_path, authority, "c1", address)
    write_cas(keys, authority)
    token = Token(cluster="blue", host="h2", doors=(address,), authority=fingerprint(authority.certificate), secret="s")
    with socket.create_server((address, JOIN_PORT)) as stopping:
        stopping.settimeout(10)
        greeting = asyncio.create_task(asyncio.to_thread(JoinClient(token).verify_cluster))
        (await asyncio.to_thread(stopping.accept))[0].close()
    serving = asyncio.create_task(serve_greeting(address, keys))
    try:
        assert (await greeting)["certificate"] == authority.certificate
    finally:
        serving.cancel()
        await asyncio.gather(serving, return_exceptions=True)


@pytest.mark.parametrize("role", ["gateway", "compute"])
@pytest.mark.long
def test_agent_restarts_once_for_gateways_that_join_together_and_never_for_compute_hosts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, role: str
) -> None:
    monkeypatch.setattr(cluster_config, "JOIN_QUIET_S", 2.0)
    layout = Layout(tmp_path / "watcher")
    with joinable(tmp_path) as site:
        tokens = {host: site.token(host.name) for host in (site.new_host() for _ in range(4))}
        first, *others = tokens
        first.join(tokens[first], "compute")
        known = cluster_config.read_cluster_config(first.layout).cluster
        remote = f"unix:{site.tier.layout('c1').database_run(Database.OVENBIRD)}.sock"

        async def watch_joins() -> None:
            async with Client(Database.OVENBIRD.value, [remote]) as client, asyncio.timeout(30):
                await client.wait_connected(timeout_s=10)
                followed: list[Cluster] = []
                watcher = cluster_config.ConfigWatcher(known, "c1", client, layout, followed.append)
                restart = asyncio.create_task(watcher.run())
                for host in others:
                    await asyncio.to_thread(host.join, tokens[host], role)
                if role == "gateway":
                    await restart
                    return
                await eventually(lambda: followed and followed[-1].host(others[-1].name), within_s=5)
                assert not restart.done()
                restart.cancel()
                await asyncio.gather(restart, return_exceptions=True)

        asyncio.run(watch_joins())
    saved = cluster_config.read_cluster_config(layout).cluster
    assert {host.name for host in saved.hosts} - {host.name for host in known.hosts} == {"h2", "h3", "h4"}
