import asyncio
import shutil
import uuid

import pytest
from tests.ovsdb.servers import OvsdbServer, connection_error
from tests.ports import free_port
from tests.waiting import eventually

from ovenbird.ovsdb import (
    Backoff,
    Client,
    ConnectionLost,
    DeadlineExceeded,
    DuplicateUuid,
    NotConnected,
    Replica,
    Transaction,
)
from ovenbird.ovsdb.client import HANDSHAKE_S


async def add_switch(client: Client, name: str) -> None:
    txn = Transaction()
    txn.insert("Logical_Switch", {"name": name})
    await client.transact(txn)


async def test_client_follows_the_leader_and_its_replica_resumes_incrementally(cluster):
    async with (
        Client(cluster.database, cluster.remotes) as client,
        Replica(client, {"Logical_Switch": ["name"]}) as replica,
    ):
        await client.wait_connected(timeout_s=10)
        first = await cluster.leader()
        assert client.remote == first.remote
        assert client.server is not None
        assert client.server.leader
        assert client.server.model == "clustered"
        for number in range(3):
            await add_switch(client, f"s{number}")
        await replica.ready(timeout_s=5)
        changes = replica.changes()
        assert len((await anext(changes)).rows) == 3

        await first.kill()
        await eventually(lambda: client.connected and client.remote != first.remote, within_s=15)
        second = await cluster.leader(besides=first)
        assert client.remote == second.remote
        await add_switch(client, "after")
        change_set = await anext(changes)
        assert [change.new["name"] for change in change_set.rows if change.new] == ["after"]
        assert not change_set.resync, "transaction IDs come from the Raft log, so any member can send the delta"
        assert {row["name"] for row in replica.table("Logical_Switch").values()} == {"s0", "s1", "s2", "after"}


async def test_leader_only_client_leaves_a_deposed_leader_immediately(cluster):
    leader = await cluster.leader()
    async with (
        Client(cluster.database, cluster.remotes, probe_interval_ms=0) as client,
        Client(cluster.database, [leader.remote], leader_only=False, probe_interval_ms=0) as loyal,
    ):
        await client.wait_connected(timeout_s=10)
        await loyal.wait_connected(timeout_s=10)
        leader.pause()
        try:
            await cluster.leader(besides=leader)
        finally:
            leader.resume()
        await eventually(lambda: client.connected and client.remote != leader.remote, within_s=15)
        assert client.reasons.get(leader.remote) in {"not the leader", "disconnected from its cluster's majority"}
        await loyal.wait_connected(timeout_s=5)
        assert loyal.remote == leader.remote
        await add_switch(loyal, "a follower forwards")


async def test_unresponsive_leader_is_left_as_soon_as_another_is_elected(cluster):
    """This happens long before the probes time out, and outstanding requests fail before their own deadlines."""
    leader = await cluster.leader()
    async with Client(cluster.database, cluster.remotes, probe_interval_ms=60_000) as client:
        await client.wait_connected(timeout_s=10)
        leader.pause()
        try:
            with pytest.raises(ConnectionLost, match="is available"):
                await client.call("echo", [], timeout_s=30)
            second = await cluster.leader(besides=leader)
            await eventually(lambda: client.remote == second.remote, within_s=5)
            await add_switch(client, "after")
        finally:
            leader.resume()


@pytest.mark.long
async def test_unresponsive_leader_is_kept_while_there_is_no_other(cluster):
    """It may only be busy, and disconnecting would lose the locks."""
    leader = await cluster.leader()
    follower = next(member for member in cluster.members if member is not leader)
    async with Client(cluster.database, cluster.remotes, probe_interval_ms=60_000) as client:
        await client.wait_connected(timeout_s=10)
        session = client.session
        assert session is not None
        follower.pause()
        leader.pause()
        try:
            await eventually(lambda: session.connection.silent_s > 4, within_s=10)
            assert client.session is session
        finally:
            leader.resume()
            follower.resume()


async def test_hung_leader_does_not_delay_connecting_to_the_next_one(cluster):
    """Like a host that lost power, it neither completes nor refuses connections."""
    leader = await cluster.leader()
    async with Client(cluster.database, cluster.remotes, probe_interval_ms=200) as client:
        await client.wait_connected(timeout_s=10)
        leader.pause()
        try:
            await eventually(lambda: not client.connected, within_s=5)
            second = await cluster.leader(besides=leader)
            await client.wait_connected(timeout_s=HANDSHAKE_S / 2)
            assert client.remote == second.remote
        finally:
            leader.resume()


async def test_leader_only_client_rejects_followers_with_the_reason(cluster):
    leader = await cluster.leader()
    followers = [member.remote for member in cluster.members if member is not leader]
    async with Client(cluster.database, followers) as client:
        error = await connection_error(client)
    for remote in followers:
        assert f"{remote}: not the leader" in error


async def test_waiting_client_is_notified_when_a_follower_becomes_the_leader(cluster):
    leader = await cluster.leader()
    followers = [member.remote for member in cluster.members if member is not leader]
    a_minute = Backoff(first_ms=60_000, cap_ms=60_000, jitter=0)
    async with Client(cluster.database, followers, backoff=a_minute) as client:
        await eventually(lambda: len(client.reasons) == len(followers), within_s=5)
        await leader.kill()
        await client.wait_connected(timeout_s=20)


async def test_another_cluster_is_refused(cluster):
    wanted = str(uuid.uuid4())
    cluster_id = await cluster.cluster_id()
    async with Client(cluster.database, cluster.remotes, cluster_id=wanted) as client:
        assert f"wrong cluster: it has {cluster_id}, expected {wanted}" in await connection_error(client)
        client.expect_cluster(cluster_id)
        await client.wait_connected(timeout_s=5)
        client.expect_cluster(wanted)
        await eventually(lambda: not client.connected, within_s=5)


async def test_server_with_an_older_log_is_rejected_until_expect_cluster_is_called():
    create = ("create-cluster", f"tcp:127.0.0.1:{free_port()}")
    async with OvsdbServer(create=create) as server, Client(server.database, [server.remote]) as client:
        await client.wait_connected(timeout_s=10)
        await add_switch(client, "old")
        backup = server.directory / "backup"
        shutil.copy(server.file, backup)
        for number in range(5):
            await add_switch(client, f"new{number}")
        newest = client.server
        assert newest is not None
        await server.kill()
        shutil.copy(backup, server.file)
        await server.start()
        await eventually(lambda: "stale" in client.state.reason, within_s=10)
        with pytest.raises(DeadlineExceeded, match="already seen"):
            await client.wait_connected(timeout_s=0.5)
        client.expect_cluster(None)
        await client.wait_connected(timeout_s=5)
        assert client.server is not None
        assert client.server.index is not None
        assert newest.index is not None
        assert client.server.index < newest.index


async def test_patient_client_polls_the_log_index_instead_of_receiving_every_commit(cluster):
    leader = await cluster.leader()
    async with (
        Client(cluster.database, [leader.remote], patience_s=600) as rare,
        Client(cluster.database, cluster.remotes, patience_s=0.1) as frequent,
        Client(cluster.database, [leader.remote]) as writer,
    ):
        for client in (rare, frequent, writer):
            await client.wait_connected(timeout_s=10)
        first = rare.server.index
        for number in range(5):
            await add_switch(writer, f"s{number}")
        await eventually(lambda: frequent.server.index >= first + 5, within_s=10)
        await rare.echo(timeout_s=5)
        assert rare.server.index == first


async def test_member_without_quorum_is_rejected(cluster):
    leader = await cluster.leader()
    followers = [member for member in cluster.members if member is not leader]
    async with Client(cluster.database, [leader.remote], leader_only=False) as client:
        await client.wait_connected(timeout_s=10)
        await asyncio.gather(*(follower.kill() for follower in followers))
        await eventually(lambda: not client.connected, within_s=15)
        await eventually(lambda: "disconnected from its cluster's majority" in client.state.reason, within_s=5)


async def test_acknowledged_writes_survive_a_killed_leader_and_retries_make_no_second_row(cluster):
    """At-least-once delivery is harmless, because the client chooses the row's UUID."""
    wanted = {str(uuid.uuid4()): f"n{number}" for number in range(60)}
    leader = await cluster.leader()
    async with Client(cluster.database, cluster.remotes) as client:
        await client.wait_connected(timeout_s=10)
        for number, (row, name) in enumerate(wanted.items()):
            if number == 20:
                await leader.kill()
            while True:
                txn = Transaction()
                txn.insert("Logical_Switch", {"name": name}, uuid=row)
                try:
                    await client.transact(txn, timeout_s=5)
                except DuplicateUuid:
                    pass
                except ConnectionLost, NotConnected, DeadlineExceeded:
                    await client.wait_connected(timeout_s=15)
                    continue
                break
        txn = Transaction()
        txn.select("Logical_Switch", columns=["name"])
        rows = (await client.transact(txn)).rows(0)
    assert {row.uuid: row["name"] for row in rows} == wanted


async def test_new_remotes_keep_the_session_and_lead_to_the_next_leader(cluster):
    first = await cluster.leader()
    async with Client(cluster.database, [first.remote]) as client:
        await client.wait_connected(timeout_s=10)
        session, lock = client.session, client.lock("kept")
        assert await lock.request()
        client.set_remotes(cluster.remotes)
        await add_switch(client, "before")
        assert (client.session, lock.held) == (session, True)

        first.pause()  # only the new remotes can show that there is a successor
        try:
            await eventually(lambda: client.connected and client.remote != first.remote, within_s=8)
        finally:
            first.resume()


async def test_new_remotes_are_tried_at_once_by_a_client_without_a_session(cluster):
    async with Client(cluster.database, [f"tcp:127.0.0.1:{free_port()}"]) as client:
        await eventually(lambda: client.reasons, within_s=5)
        client.set_remotes(cluster.remotes)
        await client.wait_connected(timeout_s=10)


async def test_server_whose_remote_was_removed_is_left_after_a_while(cluster, monkeypatch):
    monkeypatch.setattr("ovenbird.ovsdb.client.RETIRED_S", 0.5)
    async with Client(cluster.database, cluster.remotes, leader_only=False) as client:
        await client.wait_connected(timeout_s=10)
        first = client.remote
        client.set_remotes([each for each in cluster.remotes if each != first])
        await client.echo(timeout_s=5)
        assert client.remote == first
        await eventually(lambda: client.connected and client.remote != first, within_s=5)
