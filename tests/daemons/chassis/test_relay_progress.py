"""A relay that has missed a change of its Raft member is known to be behind (ADR 0052)."""

import asyncio
import uuid
from contextlib import AsyncExitStack, closing, suppress
from pathlib import Path

import pytest
from tests.ovsdb.servers import OvsdbServer
from tests.ports import free_port
from tests.waiting import eventually, stays_true

from ovenbird.host.chassis.southbound import relay_progress
from ovenbird.host.chassis.southbound.relay_progress import POLL_S, RelayProgress
from ovenbird.model.cluster import Database
from ovenbird.ovsdb import Client, Transaction
from ovenbird.process.daemons.schemas import SCHEMAS
from ovenbird.process.waiting import async_attempts

pytestmark = [pytest.mark.daemons, pytest.mark.long]
SB = Database.SB.value


async def add_address_set(client: Client, name: str) -> None:
    txn = Transaction()
    txn.insert("Address_Set", {"name": name})
    await client.transact(txn)


class SlowClient(Client):
    """Gets every reply late, as from the relay of a loaded gateway."""

    async def call(self, method, params, *, timeout_s):
        await asyncio.sleep(POLL_S)
        return await super().call(method, params, timeout_s=timeout_s)


async def start_slow_link(stack: AsyncExitStack, server: OvsdbServer, delay_s: float) -> str:
    """Return a remote that leads to a server, with a delay in each direction."""

    async def delay(source, target):
        with closing(target), suppress(ConnectionError):
            while data := await source.read(65536):
                asyncio.get_running_loop().call_later(delay_s, target.write, data)

    async def connect(reader, writer):
        there, here = await asyncio.open_connection(server.host, server.port)
        await asyncio.gather(delay(reader, here), delay(there, writer))

    port = free_port()
    await stack.enter_async_context(await asyncio.start_server(connect, "127.0.0.1", port))
    return f"tcp:127.0.0.1:{port}"


async def start_member_and_relay(
    stack: AsyncExitStack, directory: Path, delay_s: float = 0
) -> tuple[OvsdbServer, OvsdbServer]:
    raft = ("create-cluster", f"tcp:127.0.0.1:{free_port()}")
    member = await stack.enter_async_context(OvsdbServer(schema=SCHEMAS[Database.SB], create=raft))
    relay = OvsdbServer(schema=SCHEMAS[Database.SB], directory=directory)
    relay.file = Path(f"relay:{SB}:{await start_slow_link(stack, member, delay_s) if delay_s else member.remote}")
    stack.push_async_callback(relay.kill)
    await relay.start()
    return member, relay


@pytest.mark.parametrize(("client_type", "delay_s"), [(SlowClient, 0), (Client, 0.8)], ids=["replies", "link"])
async def test_slow_relay_of_a_busy_database_is_behind_only_by_its_delay(tmp_path, monkeypatch, client_type, delay_s):
    monkeypatch.setattr(relay_progress, "SAMPLE_S", 0.4)  # the link's delay is longer
    async with AsyncExitStack() as stack:
        member, relay = await start_member_and_relay(stack, tmp_path, delay_s)
        members = await stack.enter_async_context(Client(SB, [member.remote], leader_only=False))
        relayed = await stack.enter_async_context(client_type(SB, [relay.unix], leader_only=False))
        for client in (members, relayed):
            await client.wait_connected(timeout_s=10)
        progress = RelayProgress(tmp_path / "behind")
        stack.callback(asyncio.create_task(progress.run(members, relayed, lambda: True)).cancel)
        async for _ in async_attempts(8, POLL_S / 5):
            await add_address_set(members, uuid.uuid4().hex)
            assert progress.behind_s < 5
        await eventually(lambda: not progress.is_behind, within_s=10)


async def test_change_is_noticed_while_a_query_of_the_stalled_relay_is_pending(tmp_path: Path) -> None:
    async with AsyncExitStack() as stack:
        member, relay = await start_member_and_relay(stack, tmp_path)
        members = await stack.enter_async_context(Client(SB, [member.remote], leader_only=False))
        relayed = await stack.enter_async_context(Client(SB, [relay.unix], leader_only=False))
        await relayed.wait_connected(timeout_s=10)
        await add_address_set(relayed, "replicated")
        progress = RelayProgress(tmp_path / "behind")
        stack.callback(asyncio.create_task(progress.run(members, relayed, lambda: True)).cancel)
        await asyncio.to_thread(stays_true, lambda: progress.behind_s < 1, for_s=4 * POLL_S)

        relay.pause()
        await member.kill()  # the relay loses its connection, and the next election changes the log index
        await member.start()
        await eventually(lambda: progress.is_behind, within_s=10)
        await add_address_set(members, "missed")
        await asyncio.to_thread(stays_true, lambda: progress.is_behind, for_s=4 * POLL_S)
        await member.kill()
        relay.resume()
        await relayed.wait_connected(timeout_s=10)
        await progress.check_relay(relayed)
        assert progress.is_behind
