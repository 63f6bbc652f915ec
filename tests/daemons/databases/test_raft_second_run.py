"""A slow Raft leader reruns transactions and rejects what it has already committed. Callers get the real outcome.

The tests suspend the followers for longer than two election timers while the leader has an uncommitted entry.
"""

import asyncio
import contextlib
import signal
from collections.abc import AsyncIterator, Iterator
from uuid import uuid4

import pytest
from tests.controller_bench import CLUSTER, Databases, databases, documents, network, port
from tests.raft_cluster import RaftDatabase
from tests.waiting import eventually

from ovenbird.controller.election.leadership import LeadershipLost
from ovenbird.controller.events import APPLY_OUTCOME_RESOLVED, Events
from ovenbird.controller.store.store import Store
from ovenbird.controller.store.writer import Proposal
from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.objects.kinds import Key
from ovenbird.ovsdb import ConnectionLost, NotConnected, Transaction

pytestmark = [pytest.mark.daemons, pytest.mark.long]
ELECTION_TIMER_MS = 200
SLOW_S = 0.6
"""The leader reruns an entry after two thirds of this time."""


@pytest.fixture(scope="module")
def dbs(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Databases]:
    with databases(tmp_path_factory.mktemp("dbs"), election_timer_ms=ELECTION_TIMER_MS) as found:
        yield found


@contextlib.asynccontextmanager
async def slow(raft: RaftDatabase) -> AsyncIterator[None]:
    """Delay the commits of the block for long enough that the leader reruns them."""
    leader = await asyncio.to_thread(raft.leader)
    followers = [member for member in raft.members if member is not leader]
    for follower in followers:
        follower.signal(signal.SIGSTOP)

    async def resume() -> None:
        try:
            await asyncio.sleep(SLOW_S)
        finally:
            for follower in followers:
                follower.signal(signal.SIGCONT)

    resuming = asyncio.create_task(resume())
    try:
        yield
    finally:
        await resuming


def store_of(dbs: Databases, node: str) -> Store:
    return Store(CLUSTER, Events(node), remotes=dbs.remotes[Database.OVENBIRD])


async def test_callers_get_the_real_outcome(dbs: Databases) -> None:
    raft, fixed = dbs[Database.OVENBIRD], port("vm", "blue").replace("blue", "blue, address: 10.0.0.9")
    async with store_of(dbs, "c1") as store:
        await store.ready(10)
        await store.apply(documents(network("blue", "10.0.0.0/24")))
        for _ in range(2):
            async with slow(raft):
                created = await store.apply(documents(port("vm", "blue")), timeout_s=30)
            async with slow(raft):
                updated = await store.apply(documents(fixed), timeout_s=30)
            async with slow(raft):
                await store.attach("vm", "h1", {"type": "namespace", "address": "dhcp"}, timeout_s=30)
            async with slow(raft):
                await store.detach("vm", timeout_s=30)
            async with slow(raft):
                deleted = await store.delete([Key("Port", "vm")], timeout_s=30)
            outcomes = [outcome.changes[0].action for outcome in (created, updated, deleted)]
            assert outcomes == ["create", "update", "delete"]
            assert [created.revision + 1, created.revision + 2] == [updated.revision, deleted.revision]
        assert store.revision == 7
        assert store.events.counts[APPLY_OUTCOME_RESOLVED] >= 5, "the leader was not slow enough"


async def test_only_one_of_two_concurrent_deletes_succeeds(dbs: Databases) -> None:
    async with store_of(dbs, "c1") as one, store_of(dbs, "c2") as two:
        await one.ready(10)
        await two.ready(10)
        await one.apply(documents(network("red", "10.1.0.0/24")))
        async with slow(dbs[Database.OVENBIRD]):
            deletes = (store.delete([Key("Network", "red")], timeout_s=30) for store in (one, two))
            found = await asyncio.gather(*deletes, return_exceptions=True)
        refused = [each for each in found if isinstance(each, OvenbirdError)]
        assert len(refused) == 1
        assert "does not exist" in str(refused[0])


async def test_duplicate_uuid_from_a_rerun_is_resolved(dbs: Databases) -> None:
    """There is no `wait` before the insert, so the second run fails with "duplicate uuid"."""
    async with store_of(dbs, "c1") as store:
        await store.ready(10)
        drained = store.state.drained

        def propose() -> Proposal[str]:
            if "g1" in drained:
                return Proposal("was drained", None)
            txn = Transaction("drain")
            txn.insert("Gateway", {"name": "g1", "drained": True}, uuid="5c1cf4d4-1d0e-4bd8-9be8-6a1b6f9d0001")
            return Proposal("drained", txn, lambda: "g1" in drained, rows=1)

        async with slow(dbs[Database.OVENBIRD]):
            assert await store.write(propose, timeout_s=30) == "drained"


async def test_committed_nb_transaction_is_not_reported_as_rejected(dbs: Databases) -> None:
    async with dbs.candidate("c1") as service:
        await eventually(lambda: service.leadership.is_leader, within_s=30)

        async def committed() -> bool:
            def fill(txn: Transaction) -> None:
                txn.insert("Address_Set", {"name": f"a{uuid4().hex}"})

            try:
                async with slow(dbs[Database.NB]):
                    await service.leadership.commit("a row", fill)
            except ConnectionLost, NotConnected, LeadershipLost:
                return False  # the Raft leader changed, so the outcome is unknown rather than rejected
            return True

        await eventually(committed, within_s=30)
