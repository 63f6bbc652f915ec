"""What all hosts of a large cluster do at once must not overwhelm a central host, nor be repeated if it is slow."""

import asyncio
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from tests.controller_bench import CLUSTER, SCHEMAS
from tests.ovsdb.servers import OvsdbServer
from tests.waiting import eventually

from ovenbird.agent import cluster_config
from ovenbird.agent.status import reporter
from ovenbird.controller.events import Events
from ovenbird.controller.hosts import heartbeat_locks
from ovenbird.controller.store.store import Store
from ovenbird.model.cluster import Database, Host, Role
from ovenbird.model.layout import Layout
from ovenbird.model.records.marks import HEARTBEAT_LOCKS_MARK
from ovenbird.model.records.membership import Answer, Standing
from ovenbird.model.reports.facts import HostFacts
from ovenbird.model.reports.heartbeat import HELD, lock_name
from ovenbird.ovsdb import Client, Transaction

HOSTS = tuple(Host(name=f"n{each}", address=f"198.18.0.{each}", roles=frozenset({Role.COMPUTE})) for each in range(200))


@pytest.fixture
async def server() -> AsyncIterator[OvsdbServer]:
    async with OvsdbServer(schema=SCHEMAS[Database.OVENBIRD]) as started:
        yield started


@pytest.fixture
async def client(server: OvsdbServer) -> AsyncIterator[Client]:
    async with Client(server.database, [server.remote]) as connected:
        await connected.wait_connected(timeout_s=10)
        yield connected


@asynccontextmanager
async def running(work: Coroutine[Any, Any, None]) -> AsyncIterator[None]:
    async with asyncio.TaskGroup() as group:
        task = group.create_task(work)
        yield
        task.cancel()


async def test_write_of_a_central_host_does_not_wait_behind_all_its_lock_requests(server, client) -> None:
    txn = Transaction()
    for host in HOSTS:
        txn.insert("Node", {"name": host.name, "facts": HostFacts(heartbeat_locks=HELD).to_text()})
        await client.lock(lock_name(host.name)).steal()
    await client.transact(txn)
    async with Store(CLUSTER, Events("c1"), remotes=[server.remote]) as store:
        await store.ready(10)
        server.pause()
        async with running(heartbeat_locks.HeartbeatLocks(store, lambda: False).run()):
            try:
                await eventually(lambda: len(store.reception.unchecked) == len(HOSTS), within_s=10)
                await eventually(lambda: store.client.session.connection.awaits_reply, within_s=10)
                assert len(store.client.session.connection._pending) < 10
            finally:
                server.resume()
            await eventually(lambda: not store.reception.unchecked, within_s=30)
            assert all(node.age_s(0) < 5 and node.locked_s for node in store.nodes())


async def test_host_keeps_its_lock_while_a_slow_server_has_its_report(server, client, monkeypatch) -> None:
    monkeypatch.setattr(reporter, "HEARTBEAT_S", 0.1)
    monkeypatch.setattr(reporter, "COMPUTE_POLL_S", 0.1)
    reports = [HostFacts()]

    async def gather() -> HostFacts:
        return reports[-1]

    async def written() -> str:
        txn = Transaction()
        txn.select("Node")
        return "".join(row["facts"] for row in (await observer.transact(txn)).rows(0))

    own = reporter.Reporter(HOSTS[0], client, gather, marks={HEARTBEAT_LOCKS_MARK: "on"})
    async with running(own.run()), Client(server.database, [server.remote]) as observer:
        await observer.wait_connected(timeout_s=10)
        await eventually(written, within_s=10)
        lock = observer.lock(lock_name(HOSTS[0].name))
        assert not await lock.request()
        freed = asyncio.create_task(lock.changed())
        server.pause()
        reports.append(HostFacts(chassis="renamed"))
        await eventually(lambda: client.session.connection.silent_s > 1.5, within_s=10)
        server.resume()

        async def is_written() -> bool:
            return "renamed" in await written()

        await eventually(is_written, within_s=10)
        await observer.echo(timeout_s=10)
        assert freed.cancel(), "the host gave up its lock"


@pytest.mark.parametrize(("hosts", "turn_s", "is_asked"), [(10, 1, True), (200, 1, False), (200, 0.001, True)])
async def test_hosts_of_a_large_cluster_ask_the_central_hosts_only_in_their_turn(
    server, client, monkeypatch, tmp_path: Path, hosts: int, turn_s: float, is_asked: bool
) -> None:
    asked: list[str] = []

    async def ask_other_centrals(*_: object) -> Answer:
        asked.append("membership")
        return Answer(standing=Standing.MEMBER)

    def fetch_membership(*_: object) -> tuple[bool, None]:
        asked.append("authority")
        return False, None

    monkeypatch.setattr(cluster_config, "POLL_S", 0.05)
    monkeypatch.setattr(cluster_config, "TURN_PER_HOST_S", turn_s)
    monkeypatch.setattr(cluster_config, "ask_other_centrals", ask_other_centrals)
    monkeypatch.setattr(cluster_config, "fetch_membership", fetch_membership)
    cluster = replace(CLUSTER, hosts=HOSTS[:hosts], declared=True, tls=str(tmp_path))
    async with running(cluster_config.ConfigWatcher(cluster, "n0", client, Layout(tmp_path)).run()):
        await eventually(lambda: asked, within_s=10)
        connection = client.session.connection
        await server.kill()
        expected = {"membership", "authority"} if is_asked else set()
        await eventually(lambda: connection.silent_s > 1 and set(asked[1:]) == expected, within_s=10)
