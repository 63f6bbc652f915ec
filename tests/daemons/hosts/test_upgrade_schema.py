"""An Ovenbird database with an older schema: features that it cannot store are skipped, and everything else works."""

import asyncio
import json
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from starlette.requests import Request
from tests.controller_bench import SCHEMAS, databases, documents, network, port
from tests.daemons.gateways.drain_support import BINDING, PUBLIC, ROUTER, begin_nb, history, order, ordered, say
from tests.daemons.hosts.upgrade_schema_support import schema_1_4, schema_1_5, schema_1_6, schema_1_7, schema_1_8
from tests.gateway_bench import Chassis
from tests.waiting import eventually

from ovenbird.api.status.events import EventCalls, event_calls
from ovenbird.controller.events import (
    DATABASE_CONVERTED,
    GATEWAY_CHANGE_UNTOLD,
    GATEWAY_HANDED_OVER,
    GATEWAY_NOT_HELD,
    TASK_FAILED,
)
from ovenbird.controller.gateways import estimates as gateway_estimates
from ovenbird.controller.gateways import planned_move
from ovenbird.controller.gateways.operations import GatewayOperations
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.event_log import Requester, current_requester
from ovenbird.controller.store.store import Store
from ovenbird.host.gateways.forwarding import planned_move as move_pause
from ovenbird.model.cluster import Database
from ovenbird.ovsdb import Client, Replica, Transaction
from ovenbird.process.daemons.schemas import packaged_version

pytestmark = pytest.mark.daemons


def schema_1_1() -> dict[str, Any]:
    """The schema before handovers, estimates and heartbeats."""
    schema = schema_1_4()
    del schema["tables"]["Handover"], schema["tables"]["GatewayChange"]["columns"]["estimate"]
    del schema["tables"]["Pulse"]
    return {**schema, "version": "1.1.0"}


def schema_1_3() -> dict[str, Any]:
    """The schema before handovers could stop the old gateway's announcements."""
    schema = schema_1_4()
    columns = schema["tables"]["Handover"]["columns"]
    del columns["silence"], columns["silent"]
    assert set(columns) == {"gateway", "request", "held"}
    return {**schema, "version": "1.3.0"}


@pytest.fixture
def schema() -> dict[str, Any]:
    return schema_1_1()


@pytest.fixture
async def old(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, schema: dict[str, Any]
) -> AsyncIterator[tuple[ControllerService, Chassis, tuple[str, ...]]]:
    """A controller, two healthy gateways and the remotes of an Ovenbird database with an old schema."""
    monkeypatch.setattr(gateway_estimates, "POLL_S", 0.01)
    file = tmp_path / "old.ovsschema"
    file.write_text(json.dumps(schema))
    schemas = {**SCHEMAS, Database.OVENBIRD: file}
    with databases(tmp_path, size=1, only=tuple(Database), schemas=schemas) as dbs:
        async with Chassis(dbs, BINDING.format("r1")) as chassis, dbs.candidate("c1") as service:
            await chassis.register("g1", "g2")
            await chassis.report("g1", "g2")
            await service.store.ready(30)
            await service.store.apply(documents(PUBLIC, ROUTER.format(name="r1", gateways="{failback: manual}")))
            await eventually(lambda: order(service, "r1") == ["g1", "g2"], within_s=30)
            yield service, chassis, dbs.remotes[Database.OVENBIRD]


@pytest.mark.long
async def test_planned_moves_and_history_work_without_handovers_and_estimates(
    old: tuple[ControllerService, Chassis, tuple[str, ...]],
) -> None:
    service, chassis, _remotes = old
    await eventually(lambda: service.leadership.is_leader, within_s=30)
    await chassis.claim(BINDING.format("r1"), "g1")
    await eventually(lambda: len(history(service)) == 1, within_s=30)
    await eventually(lambda: len(service.gateways.observe()[0].healthy_since_s) == 2, within_s=30)
    operations = GatewayOperations(service)
    for gateway, order_then in (("g2", ("g2", "g1")), ("g1", ("g1", "g2"))):
        await operations.move("r1", gateway)
        await ordered(service, "r1", *order_then)
        mac = service.gateways.macs()["r1"]
        claim = {"taken_ms": int(1000 * time.time()), "state": "answered", "answered_ms": 9, "lost": {}}
        await chassis.report(gateway, outside={"claims": {mac: claim}, "released": {}})
        await chassis.claim(BINDING.format("r1"), gateway)
        await eventually(lambda: history(service)[-1][2:] == (gateway, "move"), within_s=30)  # noqa: B023
    await operations.drain("g1")
    await ordered(service, "r1", "g2", "g1")
    changes = [change.to_json() for change in service.store.state.gateway_changes.values()]
    assert all(one["outage_ms"] is None and one["outside"] == "" for one in changes), (
        "the schema cannot store estimates"
    )
    assert service.events.counts[GATEWAY_NOT_HELD] == 3, "each planned move logs that no host was held"
    assert service.events.counts[GATEWAY_CHANGE_UNTOLD] == service.events.counts[TASK_FAILED] == 0


async def test_agent_sees_no_handover_requests(
    old: tuple[ControllerService, Chassis, tuple[str, ...]],
) -> None:
    _service, _chassis, remotes = old
    async with Client("Ovenbird", remotes) as client, Replica(client, move_pause.TABLES) as replica:
        await replica.ready(timeout_s=30)
        assert dict(replica.table("Handover")) == {}
        async with asyncio.timeout(30):
            async for _ in replica.changes():
                break  # one empty change set arrives, and the watch keeps running


@pytest.mark.parametrize("schema", [schema_1_3()], ids=["1.3.0"])
async def test_planned_move_is_held_without_the_silence_columns(
    old: tuple[ControllerService, Chassis, tuple[str, ...]], monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("PAUSE_TIMEOUT_S", "CLAIM_TIMEOUT_S", "SUPPRESS_TIMEOUT_S"):
        monkeypatch.setattr(planned_move, name, 30.0)
    service, chassis, remotes = old
    await begin_nb(service)
    await eventually(lambda: service.leadership.is_leader, within_s=30)
    await chassis.claim(BINDING.format("r1"), "g1")
    await eventually(lambda: len(history(service)) == 1, within_s=30)
    await eventually(lambda: len(service.gateways.observe()[0].healthy_since_s) == 2, within_s=30)
    asked = service.store.state.handovers
    async with Client("Ovenbird", remotes) as client, Replica(client, move_pause.TABLES) as replica:
        await replica.ready(timeout_s=30)
        await GatewayOperations(service).move("r1", "g2")
        await eventually(lambda: [name for name, _ in asked] == ["g1"], within_s=30)
        assert order(service, "r1") == ["g1", "g2"], "NB must change only after the gateway is held"
        # The agent sees the request, and sees that the schema has no `silent` column.
        await replica.wait_until(lambda nb: len(nb.table("Handover")) == 1, timeout_s=30)
        ((gateway, held),) = ((row["gateway"], row["held"]) for row in replica.table("Handover").values())
        assert (gateway, held, replica.has("Handover", "silent")) == ("g1", False, False)
        await say(service, "held", *asked)
        await ordered(service, "r1", "g2", "g1")
        await chassis.claim(BINDING.format("r1"), "g2")
        await chassis.confirm("g2", 1000)
        await eventually(lambda: not asked, within_s=30)
    await eventually(lambda: history(service)[-1][2:] == ("g2", "move"), within_s=30)
    (event,) = await eventually(lambda: service.events.named(GATEWAY_HANDED_OVER), within_s=30)
    assert event.fields["not_waited_for"] == []
    assert service.events.counts[GATEWAY_NOT_HELD] == service.events.counts[TASK_FAILED] == 0


async def test_changes_work_without_an_event_log(
    old: tuple[ControllerService, Chassis, tuple[str, ...]],
) -> None:
    service, _chassis, _remotes = old
    current_requester.set(Requester(name="root"))
    await service.store.apply(documents("kind: Network\nname: blue\nspec: {cidr: 192.168.1.0/24}\n"))
    assert service.store.state.events == []
    (listed,) = (call for call in event_calls(EventCalls(service)) if call.path == "/v1/events")
    response = json.loads(
        bytes((await listed.respond(Request({"type": "http", "method": "GET", "query_string": b""}))).body)
    )
    assert (response["error"]["code"], "schema 1.7.0" in response["error"]["hint"]) == ("older_database", True)


@pytest.mark.parametrize(
    "schema",
    [
        schema_1_3(),
        *(pytest.param(one, marks=pytest.mark.long) for one in (schema_1_4(), schema_1_5(), schema_1_6())),
        schema_1_7(),
        schema_1_8(),
    ],
    ids=lambda one: one["version"],
)
async def test_schema_is_converted_without_data_loss_once_every_central_host_supports_it(
    tmp_path: Path, schema: dict[str, Any]
) -> None:
    file = tmp_path / "old.ovsschema"
    file.write_text(json.dumps(schema))
    wanted = packaged_version(Database.OVENBIRD)
    with databases(tmp_path, size=1, schemas={**SCHEMAS, Database.OVENBIRD: file}) as dbs:
        remotes = dbs.remotes[Database.OVENBIRD]
        async with dbs.candidate("c1") as service, Client("Ovenbird", remotes) as agents:
            store = service.store
            await store.ready(30)
            await store.apply(documents(network("blue", "192.168.1.0/24"), port("vm1", "blue")))
            await store.attach("vm1", "h1", {"type": "namespace"})
            before = (declared(store), store.attachments())
            for host in ("c1", "c2", "c3"):
                assert store.client.schema.version == schema["version"]
                txn = Transaction()
                facts = json.dumps({"reads_schema": wanted})
                txn.insert("Node", {"name": host, "heartbeat_s": int(time.time()), "facts": facts})
                await agents.transact(txn, timeout_s=5)
            await eventually(lambda: service.events.counts[DATABASE_CONVERTED], within_s=30)
            await eventually(lambda: store.synced and store.client.schema.version == wanted, within_s=30)
            assert (declared(store), store.attachments()) == before
            await eventually(lambda: set(store.state.marks_in_map) == {":uuid"}, within_s=30)
            await store.apply(documents(network("green", "192.168.2.0/24")))


def declared(store: Store) -> dict[str, dict[str, Any]]:
    return {kind: dict(store.inventory.of_kind(kind)) for kind in ("Network", "Port")}
