"""Leadership transfers and restarts of the databases lose no writes.

`pytest -rP` shows the longest gaps between acknowledged writes. On a busy machine they are meaningless.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace

import pytest
from tests.daemons.site import CentralHosts, cluster_of
from tests.interfaces.command import Done, ovenbird
from tests.waiting import eventually

from ovenbird.model.cluster import Database
from ovenbird.ovsdb import Backoff, Client, OvsdbError, Transaction
from ovenbird_lab.drill.load.writer import CIDR, NETWORK, Writer

pytestmark = [pytest.mark.daemons, pytest.mark.long]
WHOLE_WITHIN_S = 20
NAMES = ("c1", "c2", "c3")
NOTES = {
    Database.NB: ("NB_Global", "external_ids"),
    Database.SB: ("SB_Global", "external_ids"),
    Database.OVENBIRD: ("Cluster", "marks"),
}
"""A map column in each database that the test can write to."""


@pytest.fixture
def site(tmp_path: Path) -> Iterator[CentralHosts]:
    made = CentralHosts(tmp_path, cluster_of(3))
    yield made
    made.power_cut()


@dataclass(frozen=True)
class Centrals:
    """Adapts the site to the interface that the drills' writer expects."""

    site: CentralHosts

    @property
    def nodes(self) -> dict[str, SimpleNamespace]:
        return {host.name: SimpleNamespace(spec=host) for host in self.site.cluster.hosts}

    def central_sockets(self) -> list[Path]:
        return [self.site.layout(host.name).api_socket for host in self.site.cluster.hosts]


def longest_ms(acknowledged_ns: list[int]) -> float:
    """Return the longest gap between acknowledged writes."""
    return max(after - before for before, after in pairwise(sorted(acknowledged_ns))) / 1e6


async def write_raw(site: CentralHosts, database: Database, times: list[int]) -> None:
    """Write to the leader every 10 ms, and reconnect at the same interval."""
    remotes = [f"unix:{site.layout(name).database_run(database)}.sock" for name in NAMES]
    patience = Backoff(first_ms=10, cap_ms=10)
    table, column = NOTES[database]
    async with Client(database.value, remotes, leader_only=True, backoff=patience) as client:
        while True:
            with suppress(OvsdbError):
                txn = Transaction()
                txn.mutate(table, column, "delete", ("raw",), where=[])
                txn.mutate(table, column, "insert", {"raw": str(len(times))}, where=[])
                await client.transact(txn, timeout_s=1)
                times.append(time.time_ns())
            await asyncio.sleep(0.01)


@dataclass
class Written:
    """The writes made during an operation."""

    times: dict[str, list[int]] = field(default_factory=lambda: {database.short: [] for database in Database})
    """Acknowledgment times: of direct clients by database, and of writes through the APIs."""
    acknowledged: set[str] = field(default_factory=set)
    """Objects that the APIs accepted."""


@asynccontextmanager
async def written(site: CentralHosts) -> AsyncIterator[Written]:
    """Write continuously through the APIs and directly to the databases."""
    found, writer = Written(), Writer(Centrals(site), per_s=30)
    tasks = [asyncio.create_task(write_raw(site, database, found.times[database.short])) for database in Database]
    writer.start()
    try:
        yield found
    finally:
        await asyncio.to_thread(writer.stop)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    acknowledged = [write for write in writer.writes() if write.answered_ns is not None]
    found.times["api"] = [write.answered_ns for write in acknowledged if write.answered_ns is not None]
    found.acknowledged = {write.object for write in acknowledged}


async def ask(site: CentralHosts, host: str, *words: str) -> Done:
    return await asyncio.to_thread(ovenbird, *words, server=site.layout(host).api_socket)


async def leaders(site: CentralHosts) -> dict[str, str]:
    found = {}
    for database in Database:
        for name in NAMES:
            status = await site.status(name, database)
            if status is not None and status.is_leader:
                found[database.short] = name
    return found


async def test_leadership_transfers_and_restarts_lose_no_writes(site: CentralHosts) -> None:
    site.start()
    await eventually(site.is_whole, within_s=WHOLE_WITHIN_S)
    declared = f"{{kind: Network, name: {NETWORK}, spec: {{cidr: {CIDR}}}}}"
    await eventually(lambda: ovenbird_apply(site, declared), within_s=WHOLE_WITHIN_S)
    await eventually(lambda: all_agents_report(site), within_s=WHOLE_WITHIN_S)
    before = await leaders(site)
    async with written(site) as found:
        for name in sorted(set(before.values())):
            done = await ask(site, "c2", "db", "move-leader", name, "-o", "json")
            assert done.status == 0, done
            assert [step["leader"] != name for step in done.json["steps"]] == [True] * 3
        pids = {name: site.pids(name) for name in NAMES}
        for name in NAMES:
            done = await ask(site, "c2", "db", "restart", name, "-o", "json")
            assert done.status == 0, done
            assert [step["leader"] != name for step in done.json["steps"]] == [True] * 3, (
                "leadership must be transferred first"
            )
            assert all(step["arithmetic"].endswith(f"without {name} 2 of 3") for step in done.json["steps"])
    for name in NAMES:
        await eventually(lambda: not set(pids[name].values()) & set(site.pids(name).values()), within_s=10)  # noqa: B023
    shown = await ask(site, "c1", "get", "port", "-o", "json")
    assert found.acknowledged <= {one["name"] for one in shown.json["objects"]}
    print({name: round(longest_ms(times)) for name, times in found.times.items()})  # noqa: T201


def all_agents_report(site: CentralHosts) -> bool:
    """Whether c2's API is up and has reports from all agents."""
    status = ovenbird("status", "-o", "json", server=site.layout("c2").api_socket).json
    return len(status.get("northd", {"standbys": ()})["standbys"]) == len(NAMES) - 1


def ovenbird_apply(site: CentralHosts, declared: str) -> bool:
    return ovenbird("apply", "-f", "-", server=site.layout("c1").api_socket, given=declared).status == 0
