"""The store on a real Raft cluster: changes are atomic, applied once, and fail clearly when there is no quorum."""

import asyncio
import contextlib
import signal
import subprocess
import threading
import time
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from tests.controller_bench import CLUSTER, Databases, databases, documents, network, port
from tests.ovsdb.servers import OvsdbServer
from tests.raft_cluster import OVENBIRD_SCHEMA, run
from tests.waiting import eventually

from ovenbird.controller.events import APPLY_OUTCOME_RESOLVED, STORE_READY, Events
from ovenbird.controller.store import proposals
from ovenbird.controller.store.records import CLUSTER_UUID
from ovenbird.controller.store.store import Store
from ovenbird.model.cluster import Database
from ovenbird.model.errors import Refused, Timeout, Unavailable, UserError
from ovenbird.model.objects.kinds import Key
from ovenbird.model.records.identity import as_uuid
from ovenbird.ovsdb import Client, ConnectionLost, Replica, Result, Transaction

pytestmark = [pytest.mark.daemons, pytest.mark.databases(only=(Database.OVENBIRD,))]


def store_of(dbs: Databases, node: str = "c1") -> Store:
    return Store(CLUSTER, Events(node), remotes=dbs.remotes[Database.OVENBIRD])


@pytest.fixture
async def store(dbs: Databases) -> AsyncIterator[Store]:
    async with store_of(dbs) as found:
        await found.ready(10)
        yield found


async def test_change_waits_while_the_server_is_demoted() -> None:
    async with (
        OvsdbServer(schema=OVENBIRD_SCHEMA) as server,
        Store(CLUSTER, Events("c1"), remotes=[server.remote]) as store,
    ):
        await store.ready(10)
        await server.appctl("ovsdb-server/set-active-ovsdb-server", f"unix:{server.directory}/none")
        await server.appctl("ovsdb-server/connect-active-ovsdb-server")
        await server.appctl("vlog/set", "jsonrpc:file:dbg")
        change = asyncio.create_task(store.apply(documents(network("blue", "10.1.0.0/24"))))
        await eventually(lambda: change.done() or "read only mode" in server.log.read_text(), within_s=5)
        await server.appctl("ovsdb-server/disconnect-active-ovsdb-server")
        await change
        assert list(store.inventory.of_kind("Network")) == ["blue"]


async def stored(dbs: Databases) -> list[str]:
    remotes = ",".join(dbs.remotes[Database.OVENBIRD])
    command = ("ovsdb-client", "-t", "8", "dump", remotes, "Ovenbird", "Object", "name")

    async def dumped() -> str:
        # A member that has just resumed may not have a leader yet.
        with contextlib.suppress(subprocess.CalledProcessError):
            return await asyncio.to_thread(run, *command)
        return ""

    return sorted((await eventually(dumped, within_s=30)).split()[4:])


async def test_two_writers_never_overwrite_each_other(dbs: Databases) -> None:
    async with store_of(dbs, "c1") as one, store_of(dbs, "c2") as two:
        await one.ready(10)
        await two.ready(10)
        await one.apply(documents(network("blue", "10.0.0.0/24")))
        applies = [
            (one, two)[number % 2].apply(documents(port(f"vm{number}", "blue")), timeout_s=30) for number in range(20)
        ]
        outcomes = await asyncio.gather(*applies)
        assert sorted(outcome.revision for outcome in outcomes) == list(range(2, 22))
        await eventually(lambda: one.revision == two.revision == 21, within_s=5)
        ports = [each.assigned.address for each in one.inventory.of_kind("Port").values()]
        assert len(ports) == len(set(ports)) == 20


async def test_change_acknowledged_by_one_host_is_visible_on_another(dbs: Databases) -> None:
    """The next call sees an acknowledged change, whichever host handles it."""
    async with store_of(dbs, "c1") as one, store_of(dbs, "c2") as two:
        await one.ready(10)
        await two.ready(10)
        for number in range(20):
            here, there = (one, two)[:: 1 if number % 2 else -1]
            blue, vm = network(f"n{number}", f"10.0.{number}.0/24"), port(f"vm{number}", f"n{number}")
            await here.apply(documents(blue))
            await there.apply(documents(vm))
            shown = await here.apply(documents(vm), dry_run=True)
            assert [change.action for change in shown.changes] == ["unchanged"]
            await here.delete([Key("Port", f"vm{number}")])
            assert (await there.apply(documents(vm))).changes[0].action == "create"


@pytest.mark.parametrize("dry_run", [True, False])
async def test_state_keeps_changing_during_a_validation(dbs: Databases, store: Store, monkeypatch, dry_run) -> None:
    admitted, began, may_end = proposals.admitted, threading.Event(), threading.Event()

    def slowly(state, cluster, wanted, **options):
        if wanted[0].name == "slow":
            began.set()
            assert may_end.wait(30)
        return admitted(state, cluster, wanted, **options)

    await store.apply(documents(network("blue", "10.0.0.0/24")))
    monkeypatch.setattr(proposals, "admitted", slowly)
    slow = asyncio.create_task(store.apply(documents(port("slow", "blue")), dry_run=dry_run))
    try:
        await eventually(began.is_set, within_s=10)
        async with store_of(dbs, "c2") as other:
            # A plan does not even delay the changes through its own host.
            await (store if dry_run else other).apply(documents(port("quick", "blue")))
        quick = await eventually(lambda: store.inventory.get(Key("Port", "quick")), within_s=10)
    finally:
        may_end.set()
    outcome = await slow
    has_same_address = outcome.changes[0].new.assigned.address == quick.assigned.address
    assert (outcome.revision, has_same_address) == ((1, True) if dry_run else (3, False))
    assert store.inventory.address_owner(Key("Network", "blue"), quick.assigned.address) == quick.key


async def test_a_file_with_one_bad_object_changes_nothing(store: Store) -> None:
    with pytest.raises(UserError) as error:
        await store.apply(documents(network("blue", "10.0.0.0/24"), port("vm1", "nowhere")))
    assert "nowhere" in error.value.problems[0].message
    assert store.revision == 0
    assert len(store.inventory) == 0


async def test_without_quorum_a_write_fails_quickly_with_the_reason(dbs: Databases, store: Store) -> None:
    await store.apply(documents(network("blue", "10.0.0.0/24")))
    members = dbs[Database.OVENBIRD].members
    leader = await asyncio.to_thread(dbs[Database.OVENBIRD].leader)
    follower = next(each for each in members if each is not leader)
    follower.kill()
    leader.kill()
    await eventually(lambda: not store.synced, within_s=5)
    started_s = time.monotonic()
    with pytest.raises(Unavailable) as error:
        await store.apply(documents(port("vm1", "blue")), timeout_s=4)
    assert time.monotonic() - started_s < 12
    assert error.value.exit_status == 69
    for member in members:
        assert f"{member.remote}: " in error.value.evidence
    assert "disconnected" in error.value.evidence or "not the leader" in error.value.evidence
    assert "not tried yet" not in error.value.evidence
    # Reads continue from the replica. Writes resume when quorum is back.
    assert store.inventory.get(Key("Network", "blue")) is not None
    leader.start()
    await eventually(lambda: store.synced, within_s=20)
    assert (await store.apply(documents(port("vm1", "blue")))).revision == 2


@pytest.mark.long
async def test_hung_server_reports_an_unknown_outcome(dbs: Databases, store: Store) -> None:
    await store.apply(documents(network("blue", "10.0.0.0/24")))
    members = dbs[Database.OVENBIRD].members
    try:
        for member in members:
            member.signal(signal.SIGSTOP)
        with pytest.raises(Timeout) as error:
            await store.apply(documents(port("vm1", "blue")), timeout_s=2)
        assert error.value.code == "outcome_unknown"
    finally:
        for member in members:
            member.signal(signal.SIGCONT)
    await eventually(lambda: store.synced, within_s=30)
    # Applying again is correct whether or not the first attempt was committed.
    await store.apply(documents(port("vm1", "blue")), timeout_s=20)
    assert store.revision == 2
    assert await stored(dbs) == ["blue", "vm1"]


@pytest.mark.parametrize("committed", [True, False])
async def test_lost_reply_is_resolved_without_a_duplicate_write(
    dbs: Databases, store: Store, monkeypatch: pytest.MonkeyPatch, committed: bool
) -> None:
    """The connection ends before the reply: either after the commit, or before the request arrived."""
    await store.apply(documents(network("blue", "10.0.0.0/24")))
    transact, losses = Client.transact, iter([True])

    async def losing(self: Client, txn: Transaction, *, timeout_s: float = 10.0, **options: Any) -> Result:
        if next(losses, False):
            if committed:
                await transact(self, txn, timeout_s=timeout_s, **options)
            session = self.session
            assert session is not None
            session.connection.abort("cut by the test")
            raise ConnectionLost("cut by the test")
        return await transact(self, txn, timeout_s=timeout_s, **options)

    monkeypatch.setattr(Client, "transact", losing)
    outcome = await store.apply(documents(port("vm1", "blue"), port("vm2", "blue")))
    assert [change.action for change in outcome.changes] == ["create", "create"]
    assert outcome.revision == store.revision == 2
    assert store.events.counts[APPLY_OUTCOME_RESOLVED] == committed
    assert await stored(dbs) == ["blue", "vm1", "vm2"]


async def test_another_clusters_database_is_refused(dbs: Databases, store: Store) -> None:
    async with Store(replace(CLUSTER, name="other"), Events("c9"), remotes=dbs.remotes[Database.OVENBIRD]) as foreign:
        with pytest.raises(Refused, match="belongs to cluster 'test', not to 'other'") as error:
            await foreign.ready(10)
        assert error.value.code == "wrong_cluster"
        with pytest.raises(Refused):
            await foreign.apply(documents(network("blue", "10.0.0.0/24")))
        assert foreign.epoch is None
    assert store.revision == 0


async def test_concurrent_stores_create_one_cluster_row(dbs: Databases) -> None:
    async with contextlib.AsyncExitStack() as stack:
        stores = [await stack.enter_async_context(store_of(dbs, f"c{n}")) for n in range(4)]
        await asyncio.gather(*(each.ready(10) for each in stores))
        assert {each.state.cluster for each in stores} == {stores[0].state.cluster}
        (uuid,) = {each.state.cluster_uuid for each in stores}
        assert as_uuid(uuid)


async def test_cluster_of_an_older_version_gets_one_uuid(dbs: Databases) -> None:
    async with Client(Database.OVENBIRD.value, dbs.remotes[Database.OVENBIRD]) as client:
        await client.wait_connected(timeout_s=10)
        txn = Transaction()
        txn.insert("Cluster", {"name": CLUSTER.name}, uuid=CLUSTER_UUID)
        await client.transact(txn, timeout_s=10)
    async with contextlib.AsyncExitStack() as stack:
        stores = [await stack.enter_async_context(store_of(dbs, f"c{n}")) for n in range(3)]
        await eventually(lambda: all(each.state.cluster_uuid for each in stores), within_s=20)
        assert len({each.state.cluster_uuid for each in stores}) == 1
        assert stores[0].revision == 0


async def test_recreated_database_gets_the_uuid_that_the_host_has_cached(dbs: Databases) -> None:
    cluster = replace(CLUSTER, uuid="0c1d5f0e-8f5a-4a57-9d43-6c3a1b2e7f10")
    async with Store(cluster, Events("c1"), remotes=dbs.remotes[Database.OVENBIRD]) as found:
        await found.ready(10)
        assert found.state.cluster_uuid == cluster.uuid


@pytest.mark.timeout(60)
async def test_server_lost_right_after_the_initial_load_does_not_block_the_event_loop(
    dbs: Databases, store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When central hosts start together, leaders can step down at once. A store that then waits must yield."""
    ready, losses = Replica.ready, iter([True])

    async def losing(self: Replica, *, timeout_s: float) -> None:
        await ready(self, timeout_s=timeout_s)
        if next(losses, False):
            await eventually(lambda: late.state.cluster, within_s=5, every_s=0)
            session = late.client.session
            assert session is not None
            session.connection.abort("cut by the test")
            await eventually(lambda: not late.synced, within_s=5, every_s=0)

    monkeypatch.setattr(Replica, "ready", losing)
    async with store_of(dbs, "c2") as late:
        await eventually(lambda: late.events.counts[STORE_READY], within_s=20)
        assert next(losses, None) is None, "the server was lost"
        assert late.state.cluster == store.state.cluster


async def test_no_acknowledged_change_is_lost_or_doubled_when_leaders_are_killed(tmp_path: Path) -> None:
    """Applies continue while the leader of each database is killed with SIGKILL in turn."""
    with databases(tmp_path) as dbs:
        async with dbs.candidate("c1") as one, dbs.candidate("c2") as two:
            await one.store.ready(10)
            await two.store.ready(10)
            await one.store.apply(documents(network("blue", "10.0.0.0/24")))
            acknowledged: dict[str, int] = {}

            async def load(service: Store, name: str) -> None:
                for number in range(40):
                    outcome = await service.apply(documents(port(f"{name}-{number}", "blue")), timeout_s=30)
                    acknowledged[f"{name}-{number}"] = outcome.revision

            async def kill(database: Database, after: int) -> None:
                await eventually(lambda: len(acknowledged) >= after, within_s=60, every_s=0.005)
                leader = await asyncio.to_thread(dbs[database].leader)
                leader.kill()
                await asyncio.to_thread(dbs[database].leader)
                leader.start()

            async with asyncio.TaskGroup() as group:
                group.create_task(load(one.store, "one"))
                group.create_task(load(two.store, "two"))
                group.create_task(kill(Database.NB, 10))
                group.create_task(kill(Database.OVENBIRD, 30))
            assert len(acknowledged) == 80
            # Each acknowledged change has exactly one revision, and there are no other revisions.
            assert sorted(acknowledged.values()) == list(range(2, 82))
            assert await stored(dbs) == sorted([*acknowledged, "blue"])
            await eventually(lambda: one.nb.last_control.revision == 81, within_s=30)
            assert await dbs.workload_ports() == sorted(acknowledged)
