"""The history's limits, passwords and concurrent changes, on a real database."""

import json
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from tests.controller_bench import CLUSTER, databases, documents, network, port

from ovenbird.api.objects.rollback import History
from ovenbird.api.objects.rollback_and_restore import restore
from ovenbird.api.objects.schemas import OneRevision, Rollback
from ovenbird.controller.hosts.removal import delete_host
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store import batches, history
from ovenbird.controller.store.state import DeclaredState
from ovenbird.model.errors import Refused
from ovenbird.model.manifests.declared_cluster import objects_from_cluster
from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import Key
from ovenbird.model.records.operations import Activity, Kind, Operation
from ovenbird.operations.records import Records
from ovenbird.ovsdb import Transaction

pytestmark = pytest.mark.daemons
BLUE = network("blue", "10.0.0.0/16")


@pytest.fixture
async def service(tmp_path: Path) -> AsyncIterator[ControllerService]:
    with databases(tmp_path, size=1) as dbs:
        async with dbs.candidate("c1", replace(CLUSTER, declared=True)) as found:
            await found.store.ready(30)
            yield found


async def roll_back(service: ControllerService, revision: int) -> Any:
    return await History(service).rollback(None, Rollback(revision=revision, force=True))


async def refusal(service: ControllerService, revision: int) -> str:
    with pytest.raises(Refused) as refused:
        await roll_back(service, revision)
    assert "backup" in refused.value.hint
    return refused.value.code


async def stored(service: ControllerService) -> list[Any]:
    txn = Transaction()
    txn.select(history.TABLE)
    return list((await service.store.client.transact(txn, timeout_s=10)).rows(0))


def declared(service: ControllerService) -> dict[Key, Any]:
    return {each.key: (each.spec, each.assigned) for each in service.store.inventory}


@pytest.mark.parametrize(("limit", "value"), [("MAX_REVISIONS", 3), ("MAX_BYTES", 3 * history.MIN_ROW_BYTES)])
async def test_the_oldest_revisions_expire(service, monkeypatch, limit: str, value: int) -> None:
    monkeypatch.setattr(history, limit, value)
    for number in range(6):
        await service.store.apply(documents(BLUE, port(f"vm{number}", "blue")))
    assert sorted(row["revision"] for row in await stored(service)) == [4, 5, 6]
    assert await refusal(service, 2) == "revision_too_old"
    await roll_back(service, 3)
    assert sorted(service.store.inventory.of_kind("Port")) == ["vm0", "vm1", "vm2"]


async def test_a_large_change_is_undone_unless_it_exceeds_the_limit(service, monkeypatch) -> None:
    store, names = service.store, [f"vm{number}" for number in range(batches.MIN_OBJECTS)]
    await store.apply(documents(BLUE, *(port(name, "blue") for name in names)))
    await store.attach("vm7", "h1", {})
    before = declared(service), store.attachments()
    await store.delete([Key("Port", name) for name in names], detach=True)
    await roll_back(service, 1)
    assert (declared(service), store.attachments()) == before

    monkeypatch.setattr(history, "MAX_REVISION_BYTES", 1000)
    outcome = await store.delete([Key("Port", name) for name in names], detach=True)
    assert (outcome.rollback_to, len(outcome.warnings)) == (None, 1)
    assert [(row["revision"], row["content"]) for row in await stored(service)] == [(4, "")]
    assert await refusal(service, 3) == "revision_too_large"
    await store.apply(documents(port("later", "blue")))
    await roll_back(service, 4)
    assert list(declared(service)) == [Key("Network", "blue")]


async def test_a_change_during_a_rollback_is_undone_too(service, monkeypatch) -> None:
    await service.store.apply(documents(BLUE))
    await service.store.apply(documents(port("early", "blue")))
    read_since = history.read_since

    async def overtaken(*arguments: Any, timeout_s: float) -> history.Since:
        await service.store.apply(documents(port("late", "blue")))
        return await read_since(*arguments, timeout_s=timeout_s)

    monkeypatch.setattr(history, "read_since", overtaken)
    assert (await roll_back(service, 1))["from_revision"] == 3
    assert list(declared(service)) == [Key("Network", "blue")]


async def test_rollback_and_restore_are_refused_during_a_conversion(service) -> None:
    await service.store.apply(documents(BLUE))
    await Records(service).start(Operation(kind=Kind.CONVERT, activity=Activity.CONVERT))
    restoring = restore(service, DeclaredState(), {}, cluster="", cluster_uuid="", dry_run=False, force=True)
    for request in (restoring, roll_back(service, 0)):
        with pytest.raises(Refused) as refused:
            await request
        assert refused.value.code == "busy"
    assert service.store.revision == 1


def gateway(password: str) -> Any:
    neighbor = {"address": "198.51.100.1", "asn": 65000, "password": password}
    bgp = {"asn": 65001, "physnets": ["up"], "neighbors": [neighbor]}
    spec = {"address": "192.0.2.11", "roles": ["gateway"], "uplinks": {"ext": "eth1"}, "bgp": bgp}
    return documents(json.dumps({"kind": "Host", "name": "g1", "spec": spec}))


async def test_hosts_are_not_rolled_back_and_their_passwords_are_not_kept(service) -> None:
    store = service.store
    hosts = [Document(key.kind, key.name, spec) for key, spec in objects_from_cluster(store.cluster).items()]
    await store.apply(hosts, joining={each.name for each in hosts})
    await store.apply(gateway("first-secret"))
    await store.apply(documents(BLUE))
    assert (await store.apply(gateway("second-secret"))).rollback_to is None
    await store.write(lambda: delete_host(store.state, "h1", Transaction("remove h1")))
    before = declared(service)

    responses = [await History(service).changes(None, OneRevision(revision=revision)) for revision in (2, 4)]
    shown = [json.loads(each.body) for each in responses]
    assert [[each["action"] for each in one["changes"]] for one in shown] == [["update"], ["update"]]
    rows = [history.Previous(row["revision"], row["content"]) for row in await stored(service)]
    assert "-secret" not in f"{shown} {list(history._lines(rows))}"

    answer = await roll_back(service, 2)
    assert [each.name for each in answer["warnings"]] == ["g1", "h1"]
    del before[Key("Network", "blue")]
    assert declared(service) == before
