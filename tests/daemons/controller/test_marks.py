"""Marks are where their readers look for them, and a host receives only those that it needs."""

import asyncio
import json
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from tests.controller_bench import CLUSTER, SCHEMAS, databases, documents, network, port
from tools.mark_reference import PAGE, with_current_table

from ovenbird.controller.events import Events
from ovenbird.controller.store.marks import drop_mark, put_mark, require_same_operations
from ovenbird.controller.store.store import Store
from ovenbird.model.cluster import Database
from ovenbird.model.records.marks import KINDS, agent_conditions, all_marks
from ovenbird.ovsdb import Replica, Transaction, WaitFailed
from ovenbird.process.daemons.schemas import packaged_schema

pytestmark = pytest.mark.daemons

RECORDS = {
    **{key: f'{{"was": "{key}"}}' for key in (":told", ":operations", ":order", ":upgrade", ":restored-from")},
    **{key: f'{{"was": "{key}"}}' for key in (":join:h1", ":left:h2:1f", ":lost:1f", ":replaced:c9", ":client:cms")},
    ":removed": '{"192.0.2.99": 1}',
    "c3": 32 * "f",
}
"""What only central hosts need."""


@asynccontextmanager
async def store_with(tmp_path: Path, schema: Mapping[str, object]) -> AsyncIterator[Store]:
    file = tmp_path / "given.ovsschema"
    file.write_text(json.dumps(schema))
    options = {"size": 1, "only": (Database.OVENBIRD,), "schemas": {**SCHEMAS, Database.OVENBIRD: file}}
    with databases(tmp_path, **options) as dbs:
        async with Store(CLUSTER, Events("c1"), remotes=dbs.remotes[Database.OVENBIRD]) as store:
            await store.ready(30)
            yield store


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[Store]:
    async with store_with(tmp_path, packaged_schema(Database.OVENBIRD)) as found:
        yield found


async def commit(store: Store, txn: Transaction | None) -> None:
    assert txn is not None
    await store.client.transact(txn, timeout_s=10)
    await store.catch_up(timeout_s=10)


async def write_as_older_version(store: Store, marks: Mapping[str, str]) -> None:
    txn = Transaction()
    txn.mutate("Cluster", "marks", "delete", tuple(marks), where=[])
    txn.mutate("Cluster", "marks", "insert", marks, where=[])
    await commit(store, txn)


async def put(store: Store, marks: Mapping[str, str]) -> None:
    for key, text in marks.items():
        await store.write(lambda key=key, text=text: put_mark(store.state, key, text, "test"))


def without_own(marks: Mapping[str, str]) -> dict[str, str]:
    """Leave out what the store itself writes."""
    return {key: text for key, text in marks.items() if key not in ("c1", ":uuid")}


def agent_of(store: Store, host: str) -> Replica:
    where = {"Record": agent_conditions(host, is_central=host.startswith("c"))}
    return Replica(store.client, {"Cluster": ("marks",), "Record": ("key", "value")}, where=where)


def seen_by(agent: Replica) -> dict[str, str]:
    return without_own(all_marks(agent.table("Cluster").values(), agent.table("Record").values()))


def test_reference_lists_the_declared_keys() -> None:
    page = PAGE.read_text()
    assert page == with_current_table(page), "run `python -m tools.mark_reference`"
    assert len({kind.key for kind in KINDS}) == len(KINDS)


async def test_changes_and_records_reach_only_the_hosts_that_need_them(store: Store) -> None:
    async with agent_of(store, "h1") as h1, agent_of(store, "g1") as g1, agent_of(store, "c2") as c2:
        await asyncio.gather(*(each.ready(timeout_s=10) for each in (h1, g1, c2)))
        before = h1.version
        await store.apply(documents(network("blue", "192.168.1.0/24"), port("vm1", "blue")))
        await store.attach("vm1", "g1", {"type": "namespace"})
        await put(store, {**RECORDS, ":renew:g1": "ab"})
        await store.write(lambda: drop_mark(store.state, ":lost:1f", "test"))
        await store.catch_up(timeout_s=10)
        assert (h1.version - before, seen_by(h1), seen_by(g1)) == (0, {}, {":renew:g1": "ab"})
        assert set(seen_by(c2)) == {":client:cms", ":removed"}
        await put(store, {":pause": "{}"})
        await store.catch_up(timeout_s=10)
        assert (h1.version - before, seen_by(h1)) == (1, {":pause": "{}"})


async def test_marks_in_the_map_are_moved_to_their_rows_and_unknown_ones_stay(store: Store) -> None:
    staying = {":access": "by-role", ":pause": "{}", ":of-a-newer-version": "x", "foreign": "x"}
    joins = {f":join:s{number}": f'{{"id": "{number}", "begins_s": 0}}' for number in range(500)}
    await put(store, {":client:cms": "outdated"})
    await write_as_older_version(store, staying | RECORDS | joins | {"probed": "1", ":renew": "{}", ":logs": "{}"})
    await store.wait_for(lambda: without_own(store.state.cluster.marks) == staying, timeout_s=30)
    assert without_own(store.state.marks) == staying | RECORDS | joins


@pytest.mark.parametrize("key", [":operations", ":pause"], ids=["row", "map"])
@pytest.mark.parametrize("exists", [False, True])
async def test_write_from_an_outdated_state_fails(store: Store, key: str, exists: bool) -> None:
    await put(store, {key: "first"} if exists else {})
    guarded = Transaction()
    require_same_operations(guarded, store.state)
    await commit(store, guarded)
    outdated = [put_mark(store.state, key, "outdated", "").txn, drop_mark(store.state, key, "").txn]
    await put(store, {key: "second"})
    for txn in filter(None, [*outdated, guarded if key == ":operations" else None]):
        with pytest.raises(WaitFailed):
            await commit(store, txn)
    assert store.state.marks[key] == "second"
