"""Election timers of real members increase before a large change arrives, and decrease some time after it.

The inactivity timeout of clients increases with them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.daemons.site import Site, cluster_of
from tests.waiting import eventually

from ovenbird.central import election_timer
from ovenbird.central.election_timer import ElectionTimer
from ovenbird.central.member import Member
from ovenbird.model.cluster import Database
from ovenbird.ovsdb import Client, Transaction

pytestmark = pytest.mark.daemons
BYTES = 1_500_000
"""The growth of an upstream log caused by 10,000 ports."""


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    made = Site(tmp_path, cluster_of(1))
    yield made
    made.power_cut()


async def test_timer_increases_before_a_large_change_and_decreases_afterwards(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    site.start()
    await eventually(site.is_whole, within_s=30)

    async def timers() -> list[int]:
        statuses = [await site.status("c1", database) for database in Database]
        return [status.election_timer_ms for status in statuses if status is not None]

    assert await timers() == [1000, 1000, 1000]
    layout = site.layout("c1")
    async with Client(Database.OVENBIRD.value, [f"unix:{layout.database_run(Database.OVENBIRD)}.sock"]) as client:
        await client.wait_connected(timeout_s=30)
        txn = Transaction()
        txn.insert("Node", {"name": "much", "facts": "x" * BYTES})
        await client.transact(txn, timeout_s=30)
    wanted = {Database.NB: 16_000, Database.SB: 16_000, Database.OVENBIRD: 1000}
    await eventually(lambda: _are(timers, [wanted[database] for database in Database]), within_s=10)

    def silences() -> list[int]:
        return [event["silence_ms"] for event in site.events("c1", "silent_clients.changed")]

    await eventually(lambda: silences() == [16_000, 16_000], within_s=20)

    # A new ElectionTimer has no samples, which simulates their expiry.
    site.stop_agent("c1")
    monkeypatch.setattr(election_timer, "QUERY_INTERVAL_S", 0.1)
    member = Member(site.cluster, site.cluster.hosts[0], Database.SB, layout)
    member.ready.set()
    files = {database: layout.database_file(database) for database in Database}
    tending = asyncio.create_task(ElectionTimer(member, files, 1000).run())
    try:
        await eventually(lambda: _are(timers, [16_000, 1000, 1000]), within_s=10)
    finally:
        tending.cancel()
        await asyncio.gather(tending, return_exceptions=True)


async def _are(timers, expected: list[int]) -> bool:  # type: ignore[no-untyped-def]
    found = await timers()
    assert found == expected
    return True
