"""The records of operations in a real database, and `ovenbird operation`."""

import asyncio
from contextlib import AsyncExitStack
from dataclasses import replace
from itertools import product

import pytest
from tests.core.operations.conflicts_support import ALLOWED
from tests.interfaces.central import Central, describe
from tests.interfaces.command import ovenbird
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird.controller.service import ControllerService
from ovenbird.model.errors import Refused, Timeout, UserError
from ovenbird.model.records.operations import Activity, Kind, Operation, State
from ovenbird.operations.records import Records


@pytest.fixture
def databases(tmp_path):
    """One central host's databases. No agent runs the operations."""
    with Central(tmp_path, describe(1)) as running:
        yield running


async def test_every_pair_started_at_once_through_two_hosts_follows_the_table(databases: Central) -> None:
    async with AsyncExitStack() as stack:
        services = [await stack.enter_async_context(ControllerService(databases.cluster, name)) for name in "ab"]
        hosts = [Records(service) for service in services]
        for pair in product(Activity, repeat=2):
            requests = [Operation(kind=Kind.UPGRADE, activity=one, host=f"h{n}") for n, one in enumerate(pair)]
            outcomes = await asyncio.gather(*map(Records.start, hosts, requests, strict=True), return_exceptions=True)
            started = [one for one in outcomes if isinstance(one, Operation)]
            refused = [one.code for one in outcomes if isinstance(one, Refused)]
            assert (len(started), refused) == ((2, []) if pair in ALLOWED else (1, ["busy"])), (pair, outcomes)
            for one in started:
                await hosts[0].update(one.id, lambda now: replace(now, state=State.DONE))

        same = Operation(kind=Kind.ROTATE_CA, activity=Activity.ROTATE_CA, arguments={"ca": "one"})
        first, second = await asyncio.gather(*(host.start(same) for host in hosts))
        assert first.id == second.id
        with pytest.raises(Refused):
            await hosts[1].start(replace(same, arguments={"ca": "another"}))


def leave_open(databases: Central, **fields) -> str:
    """Record an upgrade of n1 that c9, which does not exist, has begun."""

    async def start() -> str:
        async with ControllerService(databases.cluster, "c9") as service:
            records = Records(service)
            started = await records.start(Operation(kind=Kind.UPGRADE, activity=Activity.UPGRADE, host="n1"))
            return (await records.update(started.id, lambda now: replace(now, **fields))).id

    return asyncio.run(start())


@pytest.mark.long
def test_operation_without_its_executor_is_reported_then_taken_over_and_can_be_aborted(databases: Central) -> None:
    id_ = leave_open(databases)
    socket = databases.start_api()
    api = Client([socket])

    def shown():
        return api.get(f"/v1/operations/{id_}")["operation"]

    assert (shown()["executor"], bool(shown()["stuck"])) == ("c9", True)
    status = api.get("/v1/status")
    assert [one["subject"] for one in status["reasons"] if one["rule"] == "operation.stuck"] == [id_]
    assert [one["id"] for one in status["operations"]] == [id_]
    eventually_sync(lambda: shown()["executor"] == "c1" and shown()["needs_operator"], within_s=30)
    assert not shown()["stuck"]
    assert f"in progress: upgrade of n1 (operation {id_})" in ovenbird("status", server=socket).out
    assert [one["id"] for one in api.get("/v1/page")["operations"]] == [id_]

    refused = ovenbird("db", "move-leader", "c1", "-o", "json", server=socket)
    assert (refused.status, refused.json["error"]["code"], id_ in refused.json["error"]["hint"]) == (3, "busy", True)
    assert ovenbird("operation", "wait", "--timeout", "0", server=socket).status == Timeout.exit_status
    assert ovenbird("operation", "abort", f"{id_}0", server=socket).status == UserError.exit_status

    assert ovenbird("operation", "abort", id_, "-o", "json", server=socket).json["operation"]["state"] == "aborted"
    assert api.get("/v1/upgrade")["under_way"] is None
    assert ovenbird("operation", "wait", id_, server=socket).status == Refused.exit_status
    listed = ovenbird("operation", "list", server=socket).out
    assert listed.splitlines()[1].split()[:5] == [id_, "upgrade", "of", "n1", "aborted"]
    assert ovenbird("operation", "wait", "-o", "json", server=socket).json == {"operations": []}


def test_upgrade_that_was_ended_by_force_is_not_resumed_and_blocks_nothing(databases: Central) -> None:
    id_ = leave_open(databases, executor="c1")
    api = Client([databases.start_api()])
    eventually_sync(lambda: api.get(f"/v1/operations/{id_}")["operation"]["needs_operator"], within_s=20)
    assert api.post(f"/v1/operations/{id_}/abort", {"force": True})["operation"]["state"] == "aborted"
    assert api.get("/v1/upgrade")["under_way"] is None
    with pytest.raises(Refused) as refusal:
        api.post("/v1/hosts/move-leader", {"host": "c1"})
    assert refusal.value.code == "only_member"
    assert [one["state"] for one in api.get("/v1/operations")["operations"]] == ["aborted"]
