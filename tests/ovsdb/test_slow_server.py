"""A client does not repeat finished work on a server that is slow, or is not the leader yet."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from tests.ovsdb.servers import NB_SCHEMA, OvsdbServer, connection_error
from tests.ports import free_port
from tests.waiting import eventually

from ovenbird.ovsdb import Client, Replica
from ovenbird.ovsdb import client as client_module
from ovenbird.ovsdb import session as session_module


@asynccontextmanager
async def proxy(
    server: OvsdbServer, *, delay_s: float = 0.0, word: bytes = b""
) -> AsyncIterator[tuple[str, list[asyncio.Task]]]:
    """Yield a remote that delays each request with a word, and the list of the connections that it has accepted."""
    accepted: list[asyncio.Task] = []

    async def copy(source: asyncio.StreamReader, target: asyncio.StreamWriter, delay_s: float) -> None:
        try:
            while data := await source.read(65536):
                await asyncio.sleep(delay_s if word in data else 0)
                target.write(data)
        finally:
            target.close()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        accepted.append(asyncio.current_task())
        there, here = await asyncio.open_connection(server.host, server.port)
        await asyncio.gather(copy(reader, here, delay_s), copy(there, writer, 0), return_exceptions=True)

    port = free_port()
    async with await asyncio.start_server(serve, "127.0.0.1", port):
        yield f"tcp:127.0.0.1:{port}", accepted
    await asyncio.gather(*accepted)


async def test_handshake_may_take_longer_than_the_limit_of_each_step(server, monkeypatch) -> None:
    monkeypatch.setattr(client_module, "HANDSHAKE_S", 1.0)
    async with proxy(server, delay_s=0.3) as (remote, _), Client(server.database, [remote]) as client:
        await client.wait_connected(timeout_s=15)
        assert client.schema.tables


async def test_client_connects_to_a_server_that_is_slower_than_the_limit_of_a_step(server, monkeypatch) -> None:
    monkeypatch.setattr(client_module, "HANDSHAKE_S", 0.1)
    async with proxy(server, delay_s=0.3) as (remote, _), Client(server.database, [remote]) as client:
        await client.wait_connected(timeout_s=15)


async def test_download_that_stalls_every_member_is_finished(server) -> None:
    slow = {"delay_s": 3.5, "word": b"Logical_Switch"}
    async with (
        proxy(server, **slow) as (one, _),
        proxy(server, **slow) as (other, _),
        Client(server.database, [one, other], leader_only=False) as client,
        Replica(client, {"Logical_Switch": None}) as replica,
    ):
        await replica.ready(timeout_s=25)


async def test_one_of_many_clients_keeps_its_place_in_the_queue_of_a_slow_server(server, monkeypatch) -> None:
    monkeypatch.setattr(client_module, "HANDSHAKE_S", 0.1)
    async with (
        proxy(server, delay_s=0.3) as (remote, accepted),
        Client(server.database, [remote], patience_s=1) as client,
    ):
        await client.wait_connected(timeout_s=15)
        assert len(accepted) == 1


async def test_one_of_many_clients_rarely_asks_other_members_while_its_server_is_silent(server) -> None:
    patience_s = 1.5
    async with (
        OvsdbServer(schema=NB_SCHEMA.with_name("ovn-sb.ovsschema")) as unusable,
        proxy(unusable) as (other, accepted),
        Client(server.database, [server.remote], patience_s=patience_s) as client,
    ):
        await client.wait_connected(timeout_s=15)
        client.set_remotes([server.remote, other])
        server.pause()
        try:
            await eventually(lambda: accepted, within_s=20)
            first_s = time.monotonic()
            await eventually(lambda: len(accepted) >= 3, within_s=20)
            assert time.monotonic() - first_s > patience_s
        finally:
            server.resume()
        assert client.connected


async def test_waiting_for_a_follower_takes_one_connection(cluster, monkeypatch) -> None:
    monkeypatch.setattr(session_module, "PATIENCE_S", 0.1)
    leader = await cluster.leader()
    follower = next(member for member in cluster.members if member is not leader)
    async with proxy(follower) as (remote, accepted), Client(cluster.database, [remote], bulk_operations=10) as client:
        assert "not the leader" in await connection_error(client)
        assert len(accepted) == 1
