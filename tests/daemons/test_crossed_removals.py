"""Two central hosts that remove each other at the same time, on a real Ovenbird database."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import replace

import pytest
from tests.controller_bench import CLUSTER, SCHEMAS, documents
from tests.ovsdb.servers import OvsdbServer

from ovenbird.api.hosts.removals import removing
from ovenbird.controller.declared.store import Store
from ovenbird.controller.events import Events
from ovenbird.model.cluster import Database
from ovenbird.model.errors import Refused

pytestmark = pytest.mark.daemons
NAMES = ("c1", "c2", "c3")


@pytest.fixture
async def stores() -> AsyncIterator[dict[str, Store]]:
    async with OvsdbServer(schema=SCHEMAS[Database.OVENBIRD]) as server, AsyncExitStack() as stack:
        found, cluster = {}, replace(CLUSTER, declared=True)
        for name in NAMES:
            found[name] = await stack.enter_async_context(Store(cluster, Events(name), remotes=(server.remote,)))
            await found[name].ready(10)
        hosts = (f"{{kind: Host, name: c{n}, spec: {{address: 10.0.0.{n}, roles: [central]}}}}" for n in (1, 2, 3))
        await found["c1"].apply(documents(*hosts), joining=NAMES)
        for store in found.values():
            await store.catch_up(timeout_s=10)
        yield found


async def test_only_one_of_two_mutual_removals_starts(stores: dict[str, Store]) -> None:
    events = len(stores["c1"].state.events)
    async with AsyncExitStack() as stack:
        crossed = (removing(stores[by], target, by) for target, by in (("c2", "c3"), ("c3", "c2")))
        results = await asyncio.gather(*map(stack.enter_async_context, crossed), return_exceptions=True)
        assert [result.code for result in results if isinstance(result, Refused)] == ["busy"]
        assert None in results
    for target, by in (("c2", "c3"), ("c3", "c2")):
        await stores[by].catch_up(timeout_s=10)
        async with removing(stores[by], target, by):
            pass
    await stores["c1"].catch_up(timeout_s=10)
    assert len(stores["c1"].state.events) == events


async def test_independent_removals_run_concurrently(stores: dict[str, Store]) -> None:
    async with removing(stores["c1"], "c2", "c1"), removing(stores["c1"], "c3", "c1"):
        pass
