import asyncio
import time
import uuid

import pytest
from tests.ovsdb.servers import OvsdbServer, connection_error
from tests.ports import free_port
from tests.waiting import eventually

from ovenbird.ovsdb import (
    CallError,
    Client,
    ConnectionLost,
    ConstraintViolation,
    DeadlineExceeded,
    DuplicateUuid,
    NotConnected,
    NotOwner,
    ReferentialIntegrityViolation,
    SchemaError,
    Transaction,
    UnixctlError,
    WaitFailed,
    probe_server,
    unixctl,
)
from ovenbird.ovsdb.connection import Connection
from ovenbird.ovsdb.remotes import parse_remote


async def add_switch(client: Client, name: str, **columns: object) -> str:
    txn = Transaction()
    row = txn.insert("Logical_Switch", {"name": name, **columns})
    await client.transact(txn)
    return row


async def switches(client: Client) -> set[str]:
    txn = Transaction()
    txn.select("Logical_Switch", columns=["name"])
    return {row["name"] for row in (await client.transact(txn)).rows(0)}


async def test_a_transaction_inserts_rows_that_refer_to_each_other_and_reports_their_uuids(client):
    txn = Transaction("why")
    port = txn.insert("Logical_Switch_Port", {"name": "p1", "options": {"a": "b"}, "tag": 7, "up": None})
    switch = txn.insert("Logical_Switch", {"name": "s1", "ports": {port}, "external_ids": {"k": "v"}})
    txn.select("Logical_Switch", where=[("_uuid", "==", switch)])
    txn.select("Logical_Switch_Port", columns=["name", "tag", "up", "options", "addresses"])
    result = await client.transact(txn)

    assert (result.uuid(0), result.uuid(1)) == (port, switch)
    (row,) = result.rows(2)
    assert row.uuid == switch
    assert row["ports"] == frozenset({port})
    assert row["external_ids"] == {"k": "v"}
    (row,) = result.rows(3)
    assert dict(row) == {"name": "p1", "tag": 7, "up": None, "options": {"a": "b"}, "addresses": frozenset()}


async def test_update_mutate_and_delete_count_the_rows_that_they_touch(client):
    first = await add_switch(client, "a", external_ids={"x": "1", "y": "2"})
    await add_switch(client, "b")
    txn = Transaction()
    txn.mutate("Logical_Switch", "external_ids", "delete", ["x"], uuid=first)
    txn.mutate("Logical_Switch", "external_ids", "insert", {"z": "3"}, uuid=first)
    txn.update("Logical_Switch", {"other_config": {"vlan": "1"}}, where=[])
    txn.delete("Logical_Switch", where=[("name", "==", "b")])
    txn.select("Logical_Switch")
    txn.mutate("NB_Global", "nb_cfg", "+=", 5, where=[])
    result = await client.transact(txn)
    assert [result.count(index) for index in (0, 1, 2, 3, 5)] == [1, 1, 2, 1, 0]
    (row,) = result.rows(4)
    assert row["external_ids"] == {"y": "2", "z": "3"}
    assert row["other_config"] == {"vlan": "1"}


async def test_fence_passes_while_its_row_matches_and_fails_immediately_otherwise(client):
    row = await add_switch(client, "fence", external_ids={"epoch": "7"})
    txn = Transaction()
    txn.wait_exists("Logical_Switch", uuid=row, where=[("external_ids", "includes", {"epoch": "7"})])
    txn.insert("Logical_Switch", {"name": "allowed"})
    await client.transact(txn)

    stale = Transaction()
    stale.insert("Logical_Switch", {"name": "refused"})
    stale.wait_exists("Logical_Switch", uuid=row, where=[("external_ids", "includes", {"epoch": "6"})])
    with pytest.raises(WaitFailed) as caught:
        await client.transact(stale)
    assert caught.value.operation_index == 1
    assert caught.value.operation is not None
    assert caught.value.operation["op"] == "wait"
    missing = Transaction()
    missing.wait_exists("Logical_Switch", uuid=str(uuid.uuid4()))
    with pytest.raises(WaitFailed):
        await client.transact(missing)
    assert await switches(client) == {"fence", "allowed"}


async def test_wait_compares_columns_with_rows(client):
    await add_switch(client, "s")
    txn = Transaction()
    txn.wait("Logical_Switch", where=[("name", "==", "s")], columns=["name"], rows=[{"name": "s"}])
    await client.transact(txn)
    txn.wait("Logical_Switch", where=[("name", "==", "s")], columns=["name"], rows=[{"name": "t"}])
    with pytest.raises(WaitFailed):
        await client.transact(txn)


async def test_every_rejection_is_typed_and_names_its_operation(client):
    chosen = str(uuid.uuid4())
    txn = Transaction()
    txn.insert("Logical_Switch", {"name": "first"}, uuid=chosen)
    await client.transact(txn)
    with pytest.raises(DuplicateUuid) as duplicate:
        await client.transact(txn)
    assert duplicate.value.operation_index == 0

    txn = Transaction()
    txn.comment("padding")
    txn.insert("Logical_Switch", {"name": "s", "ports": [str(uuid.uuid4())]})
    with pytest.raises(ReferentialIntegrityViolation) as dangling:
        await client.transact(txn)
    assert dangling.value.operation_index is None, "found at commit, not in one operation"

    txn = Transaction()
    txn.insert("Logical_Router_Static_Route", {"ip_prefix": "0.0.0.0/0", "nexthop": "10.0.0.1", "policy": "bogus"})
    with pytest.raises(ConstraintViolation) as enum:
        await client.transact(txn)
    assert enum.value.operation_index == 0
    assert "bogus" in str(enum.value)

    txn = Transaction()
    txn.assert_lock("nobody_has_it")
    with pytest.raises(NotOwner):
        await client.transact(txn)


async def test_a_duplicate_index_is_found_at_commit(client):
    txn = Transaction()
    txn.insert("Chassis_Template_Var", {"chassis": "c"})
    txn.insert("Chassis_Template_Var", {"chassis": "c"})
    with pytest.raises(ConstraintViolation) as caught:
        await client.transact(txn)
    assert caught.value.operation_index is None


@pytest.mark.parametrize(
    ("table", "row", "words"),
    [
        ("Nope", {}, "no table Nope"),
        ("Logical_Switch", {"nope": 1}, "no column nope"),
        ("Logical_Switch", {"name": 5}, "expected string"),
        ("Logical_Switch", {"external_ids": ["a"]}, "expected a mapping"),
        ("Logical_Switch", {"ports": ["not-a-uuid"]}, "expected uuid"),
        ("Logical_Switch_Port", {"tag": [1, 2]}, "2 values"),
        ("Logical_Switch_Port", {"enabled": 1}, "expected boolean"),
        ("Logical_Switch_Port", {"tag": True}, "expected integer"),
    ],
)
async def test_schema_violations_are_rejected_before_sending(client, table, row, words):
    txn = Transaction()
    txn.insert(table, row)
    with pytest.raises(SchemaError, match=words):
        await client.transact(txn)


def test_an_update_without_a_target_is_refused():
    with pytest.raises(SchemaError):
        Transaction().update("Logical_Switch", {"name": "all of them?"})
    with pytest.raises(SchemaError):
        Transaction().delete("Logical_Switch", uuid="x", where=[])


async def test_a_call_past_its_deadline_is_canceled_at_the_server(server, client):
    txn = Transaction()
    txn.wait("Logical_Switch", where=[], columns=["name"], rows=[{"name": "later"}], timeout_ms=60_000)
    txn.insert("Logical_Switch", {"name": "must not appear"})
    with pytest.raises(DeadlineExceeded):
        await client.transact(txn, timeout_s=0.2)
    await add_switch(client, "later")  # would have woken the waiting transaction
    assert await switches(client) == {"later"}


async def test_a_cancelled_call_is_canceled_at_the_server_and_leaves_the_connection_usable(client):
    txn = Transaction()
    txn.wait("Logical_Switch", where=[], columns=["name"], rows=[{"name": "later"}], timeout_ms=60_000)
    txn.insert("Logical_Switch", {"name": "must not appear"})
    task = asyncio.create_task(client.transact(txn))
    await client.echo(timeout_s=5)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    await add_switch(client, "later")
    assert await switches(client) == {"later"}


async def test_a_transaction_in_flight_when_the_server_dies_has_an_unknown_outcome(server, client):
    server.pause()
    txn = Transaction()
    txn.insert("Logical_Switch", {"name": "who knows"})
    task = asyncio.create_task(client.transact(txn))
    await asyncio.sleep(0)
    await server.kill()
    with pytest.raises(ConnectionLost):
        await task
    await eventually(lambda: not client.connected, within_s=5)
    with pytest.raises(NotConnected):
        await client.transact(txn)
    await server.start()
    await client.wait_connected(timeout_s=10)
    assert await switches(client) <= {"who knows"}, "never sent twice"


async def test_schema_is_available_whenever_the_client_reports_connected(server, client):
    killing = asyncio.create_task(server.kill())
    async with asyncio.timeout(5):
        while client.connected:
            assert client.schema.name == server.database
            await asyncio.sleep(0)
        await killing


async def test_connection_timeout_gives_the_reason_for_each_remote():
    async with Client("OVN_Northbound", ["tcp:127.0.0.1:1", "unix:/nonexistent/sock"]) as client:
        error = await connection_error(client)
    assert "tcp:127.0.0.1:1: connection refused" in error
    assert "unix:/nonexistent/sock: no such file" in error


async def test_a_server_without_the_database_is_refused_with_that_reason(server):
    async with Client("OVN_Southbound", [server.remote]) as client:
        assert "does not serve database OVN_Southbound" in await connection_error(client)


async def test_unresponsive_server_is_dropped_and_used_again_when_it_resumes(server):
    async with Client(server.database, [server.remote], probe_interval_ms=200) as client:
        await client.wait_connected(timeout_s=5)
        server.pause()
        try:
            await eventually(lambda: not client.connected, within_s=5)
            assert "no response to probes" in client.state.reason
        finally:
            server.resume()
        await client.wait_connected(timeout_s=10)
        await client.echo(timeout_s=5)


@pytest.mark.parametrize("ending", ["abort", "end"])
async def test_reason_is_available_as_soon_as_a_session_ends(server, ending):
    async with Client(server.database, [server.remote]) as client:
        await client.wait_connected(timeout_s=5)
        getattr(client.session, ending)("enough")
        assert (client.connected, client.state.connected) == (False, False)
        assert client.state.reason == f"{server.remote}: enough"
        assert client.reasons == {server.remote: "enough"}
        with pytest.raises(NotConnected, match="enough"):
            await client.echo(timeout_s=5)


async def test_an_idle_server_is_kept_because_it_answers_probes(server):
    """Uses a unix socket, on which the server sends no probes of its own."""
    async with Client(server.database, [server.unix], probe_interval_ms=500) as client:
        await client.wait_connected(timeout_s=5)
        states = client.state_changes()
        assert (await anext(states)).connected
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(2.0):
                await anext(states)
        await states.aclose()
        assert client.reasons == {}


async def test_a_server_is_not_blamed_for_the_time_in_which_the_client_was_frozen(server):
    connection = await Connection.open(parse_remote(server.unix), None, probe_interval_ms=400, timeout_s=5)
    await connection.call("echo", [], timeout_s=5)
    server.pause()
    try:
        stall_s, began_s = 0.45, time.monotonic()
        asyncio.get_running_loop().call_later(0.21, time.sleep, stall_s)  # when the first probe is due
        assert "no response to probes" in await asyncio.wait_for(connection.closed, 5)
        assert time.monotonic() - began_s >= 0.2 + stall_s + 0.4
    finally:
        server.resume()


@pytest.mark.long
async def test_the_servers_own_probes_are_answered(server):
    """The server probes after 1 s of inactivity and would drop a client that does not respond."""
    async with Client(server.database, [server.remote], probe_interval_ms=0) as client:
        await client.wait_connected(timeout_s=5)
        txn = Transaction()
        connection = txn.insert("Connection", {"target": "ptcp:0:127.0.0.1"})
        txn.insert("NB_Global", {"connections": [connection]})
        await client.transact(txn)
    port = await _reconfigured_port(server)
    async with Client(server.database, [f"tcp:127.0.0.1:{port}"], probe_interval_ms=0) as client:
        await client.wait_connected(timeout_s=5)
        states = client.state_changes()
        assert (await anext(states)).connected
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(3.0):
                await anext(states)
        await states.aclose()
        await client.echo(timeout_s=2)


async def _reconfigured_port(server: OvsdbServer) -> int:
    port = free_port()
    async with Client(server.database, [server.unix]) as client:
        await client.wait_connected(timeout_s=5)
        txn = Transaction()
        txn.update("Connection", {"target": f"ptcp:{port}:127.0.0.1", "inactivity_probe": 1000}, where=[])
        await client.transact(txn)
    await server.appctl("ovsdb-server/add-remote", f"db:{server.database},NB_Global,connections")
    return port


async def test_concurrent_calls_get_their_own_replies(client):
    names = {f"s{number}" for number in range(50)}
    await asyncio.gather(*(add_switch(client, name) for name in names))
    assert await switches(client) == names


async def test_removing_the_database_ends_the_session(server, client):
    await server.appctl("ovsdb-server/remove-db", server.database)
    await eventually(lambda: "does not serve" in client.state.reason, within_s=5)
    with pytest.raises(DeadlineExceeded, match="does not serve"):
        await client.wait_connected(timeout_s=0.3)
    await server.appctl("ovsdb-server/add-db", str(server.file))
    await client.wait_connected(timeout_s=5)


async def test_probe_server_returns_the_status_of_its_databases(server):
    (row,) = await probe_server(server.remote, timeout_s=5)
    assert (row.name, row.model, row.connected, row.leader, row.cid) == (
        server.database,
        "standalone",
        True,
        True,
        None,
    )
    assert row.has_schema
    with pytest.raises(NotConnected, match="refused"):
        await probe_server("tcp:127.0.0.1:1", timeout_s=5)


async def test_raw_calls_return_results_and_raise_the_servers_error(server, client):
    assert server.database in await client.call("list_dbs", [], timeout_s=5)
    with pytest.raises(CallError, match="unknown method"):
        await client.call("no_such_method", [], timeout_s=5)


async def test_unixctl_runs_commands_and_distinguishes_rejection_from_a_missing_socket(server, tmp_path):
    assert "ovsdb-server" in await unixctl(server.ctl, "version", timeout_s=5)
    with pytest.raises(UnixctlError, match="not a valid command"):
        await unixctl(server.ctl, "no/such", timeout_s=5)
    with pytest.raises(UnixctlError, match="no such file"):
        await unixctl(tmp_path / "none.ctl", "version", timeout_s=5)
    server.pause()
    try:
        with pytest.raises(DeadlineExceeded):
            await unixctl(server.ctl, "version", timeout_s=0.2)
    finally:
        server.resume()


async def test_close_survives_the_cancellation_of_another_waiter(server):
    connection = await Connection.open(parse_remote(server.remote), None, probe_interval_ms=0, timeout_s=5)
    impatient = asyncio.create_task(connection._writer.wait_closed())
    await asyncio.sleep(0)
    impatient.cancel()
    await connection.close()
    assert connection.released
