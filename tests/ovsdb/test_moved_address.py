"""An address moves to another host. Connected clients get no notice, but still follow it."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from tests.ovsdb.servers import OvsdbServer
from tests.ports import free_port
from tests.waiting import eventually

from ovenbird.ovsdb import Client, ConnectionLost


class Address:
    """A proxy to one server. When it moves, open connections are blackholed, as with a virtual IP."""

    def __init__(self, server: OvsdbServer) -> None:
        self.server = server
        self.flowing: list[asyncio.Event] = []
        """One event per connection. Its data is delayed while the event is clear."""

    async def lead(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        server, flowing = self.server, asyncio.Event()
        flowing.set()
        self.flowing.append(flowing)
        there, here = await asyncio.open_connection(server.host, server.port)

        async def pass_on(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
            while data := await source.read(65536):
                await flowing.wait()
                if self.server is server:
                    target.write(data)

        ways = [asyncio.create_task(way) for way in (pass_on(reader, here), pass_on(there, writer))]
        try:
            await asyncio.wait(ways, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for way in ways:
                way.cancel()
            here.close()
            writer.close()


@asynccontextmanager
async def connected(address: Address) -> AsyncIterator[Client]:
    port = free_port()
    async with (
        await asyncio.start_server(address.lead, "127.0.0.1", port),
        Client(address.server.database, [f"tcp:127.0.0.1:{port}"]) as client,
    ):
        await client.wait_connected(timeout_s=5)
        yield client


async def test_move_is_detected_while_a_request_is_pending() -> None:
    async with OvsdbServer() as first, OvsdbServer() as second:
        address = Address(first)
        async with connected(address) as client:
            address.server = second
            began_s = time.monotonic()
            with pytest.raises(ConnectionLost, match="the address has moved"):
                await client.echo(timeout_s=30)
            assert time.monotonic() - began_s < 5, "the regular probes would take 10 s"
            await client.wait_connected(timeout_s=5)
            await client.echo(timeout_s=5)


async def test_a_server_that_is_only_busy_is_kept() -> None:
    async with OvsdbServer() as server, connected(Address(server)) as client:
        session = client.session
        server.pause()
        waiting = asyncio.create_task(client.echo(timeout_s=30))
        _, late = await asyncio.wait([waiting], timeout=2)
        assert late
        server.resume()
        await waiting
        assert client.session is session


async def test_a_server_that_answers_new_connections_first_is_kept() -> None:
    """A server reads a large request in parts, and serves its other clients in between."""
    async with OvsdbServer() as server, connected(address := Address(server)) as client:
        session, delayed = client.session, list(address.flowing)
        for connection in delayed:
            connection.clear()
        waiting = asyncio.create_task(client.echo(timeout_s=30))
        await eventually(lambda: waiting.done() or len(address.flowing) >= len(delayed) + 3, within_s=8)
        for connection in delayed:
            connection.set()
        await waiting
        assert client.session is session
