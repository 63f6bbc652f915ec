"""Election timers of real members increase before a large change arrives, and decrease some time after it.

The inactivity timeout of clients increases with them. A member that joins or returns affects neither timer nor leader.
"""

import asyncio
import re
import subprocess
import time
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import pytest
from tests.daemons.site import DAEMONS, CentralHosts, cluster_of
from tests.waiting import eventually

from ovenbird.central.raft import election_timer
from ovenbird.central.raft.election_timer import ElectionTimer
from ovenbird.central.raft.member import Member
from ovenbird.model.cluster import Database
from ovenbird.model.reports.raft_status import RaftStatus
from ovenbird.ovsdb import Client, Transaction, unixctl
from ovenbird.plan.raft.election_timer import CATCH_UP_S

pytestmark = [pytest.mark.daemons, pytest.mark.long]
BYTES = 1_500_000
"""The growth of an upstream log caused by 10,000 ports."""
FREEZE = """
for _ in $(seq 5000); do
    kill -STOP $0
    until read -r call _ < /proc/$0/syscall; [ "$call" != running ]; do :; done
    [ "$call" = -1 ] && break
    kill -CONT $0
    sleep 0.003
done
sleep 3
kill -CONT $0
"""
"""Freezes a server outside a system call (proc(5)). One that was frozen in poll(2) notices nothing."""


@pytest.fixture
def site(tmp_path: Path) -> Iterator[CentralHosts]:
    made = CentralHosts(tmp_path, cluster_of(1))
    yield made
    made.power_cut()


async def test_timer_increases_before_a_large_change_and_decreases_afterwards(
    site: CentralHosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    site.start()
    await eventually(site.is_whole, within_s=30)

    async def timers() -> list[int]:
        statuses = [await site.status("c1", database) for database in Database]
        return [status.election_timer_ms for status in statuses if status is not None]

    assert await timers() == [1000, 1000, 1000]
    layout = site.layout("c1")
    await _stays(lambda: _are(timers, [1000, 1000, 1000]), for_s=CATCH_UP_S + 2)
    await _write_much(site)
    wanted = {Database.NB: 16_000, Database.SB: 16_000, Database.OVENBIRD: 1000}
    await eventually(lambda: _are(timers, [wanted[database] for database in Database]), within_s=10)

    def silences() -> list[int]:
        return [event["silence_ms"] for event in site.events("c1", "silent_clients.changed")]

    await eventually(lambda: silences() == [16_000, 16_000], within_s=20)

    # ovn-northd would otherwise leave a server after 10 s without a response.
    await eventually(lambda: _has_northd_probe(site, "8000"), within_s=20)

    # A new ElectionTimer has no samples, which simulates their expiry.
    site.stop_agent("c1")
    monkeypatch.setattr(election_timer, "QUERY_INTERVAL_S", 0.1)
    members = {database: Member(site.cluster, site.cluster.hosts[0], database, layout) for database in Database}
    members[Database.SB].ready.set()
    tending = asyncio.create_task(ElectionTimer(Database.SB, members, layout, 1000).run())
    try:
        await eventually(lambda: _are(timers, [16_000, 1000, 1000]), within_s=10)
    finally:
        tending.cancel()
        await asyncio.gather(tending, return_exceptions=True)


async def test_frozen_server_gets_a_long_timer_only_after_the_second_time(site: CentralHosts) -> None:
    site.start()
    await eventually(site.is_whole, within_s=30)
    layout, pid = site.layout("c1"), site.pids("c1")[DAEMONS[2]]
    log = Member(site.cluster, site.cluster.hosts[0], Database.OVENBIRD, layout).spec.log
    query = Transaction()
    for _ in range(500):
        query.select("Node", columns=["name"])

    def stalls() -> int:
        return sum(int(ms) >= 3000 for ms in re.findall(r"Unreasonably long (\d+)ms", log.read_text()))

    async def freeze(client: Client) -> bool:
        before = stalls()
        with subprocess.Popen(site.enter("sh", "-c", FREEZE, str(pid))) as frozen:
            while frozen.poll() is None:
                await asyncio.gather(*(client.transact(query, timeout_s=30) for _ in range(10)))
        await client.transact(query, timeout_s=30)
        return stalls() > before

    async with Client(Database.OVENBIRD.value, [f"unix:{layout.database_run(Database.OVENBIRD)}.sock"]) as client:
        await client.wait_connected(timeout_s=30)
        await eventually(lambda: freeze(client), within_s=40)
        await _stays(lambda: _no_long_timer(site, "c1"), for_s=election_timer.QUERY_INTERVAL_S + 2)
        await eventually(lambda: freeze(client), within_s=40)
    await eventually(
        lambda: [e for e in site.events("c1", "election_timer.changed") if e["to_ms"] >= 16_000], within_s=10
    )


async def test_member_that_joins_or_returns_changes_neither_timer_nor_leader(tmp_path: Path) -> None:
    site = CentralHosts(tmp_path, cluster_of(3))

    async def southbound(name: str) -> RaftStatus:
        status = await site.status(name, Database.SB)
        assert status is not None
        assert status.is_serving
        return status

    async def command(name: str, *words: str) -> None:
        await unixctl(f"{site.layout(name).database_run(Database.SB)}.ctl", *words, timeout_s=5)

    async def has_timer(name: str, timer_ms: int) -> bool:
        assert (await southbound(name)).election_timer_ms == timer_ms
        return True

    async def leads(name: str) -> bool:
        for other in site.agents.keys() - {name}:
            if (await southbound(other)).is_leader:
                await command(other, "cluster/failure-test", "transfer-leadership")
        return (await southbound(name)).is_leader

    async def set_timer(timer_ms: int) -> bool:
        now_ms = (await southbound("c2")).election_timer_ms
        await command("c2", "cluster/change-election-timer", Database.SB.value, str(min(timer_ms, 2 * now_ms)))
        return now_ms == timer_ms

    try:
        # c2 joins a cluster with a long log. The new agent on c1 does not know that it grew suddenly.
        site.start("c1")
        await eventually(lambda: southbound("c1"), within_s=30)
        site.stop_agent("c1")
        await _write_much(site)
        site.start("c1", "c2")
        await eventually(lambda: _has_members(site, "c2", 2), within_s=60)
        await eventually(lambda: leads("c2"), within_s=30)
        await _stays(lambda: _no_long_timer(site, "c2"), for_s=election_timer.QUERY_INTERVAL_S + 2)

        # c3 is down while the timer grows, and the leader's next heartbeat comes long after c3's timer has expired.
        site.start("c3")
        await eventually(site.is_whole, within_s=60)
        for name in ("c1", "c2", "c3"):
            site.stop_agent(name)
        site.kill_daemon("c3", DAEMONS[1])
        await eventually(lambda: set_timer(24_000), within_s=10)
        term = (await southbound("c2")).term
        site.start("c3")
        await eventually(lambda: has_timer("c3", 24_000), within_s=30)

        async def has_same_term() -> bool:
            assert [(await southbound(name)).term for name in ("c1", "c2", "c3")] == [term] * 3
            return True

        await _stays(has_same_term, for_s=5)
    finally:
        site.power_cut()


async def test_timer_does_not_outrun_a_slow_follower(tmp_path: Path) -> None:
    site = CentralHosts(tmp_path, cluster_of(3))

    async def timer_ms(name):
        return (await site.status(name, Database.SB)).election_timer_ms

    async def has_timer(name, expected_ms):
        return await timer_ms(name) == expected_ms

    def signal_follower(word):
        subprocess.run(site.enter("kill", word, str(site.pids(slow)[DAEMONS[1]])), check=True, timeout=5)

    try:
        site.start()
        await eventually(site.is_whole, within_s=60)
        await _stays(lambda: _has_role(site, "c1", "leader"), for_s=CATCH_UP_S + election_timer.QUERY_INTERVAL_S)
        slow, before_ms = "c3", await timer_ms("c1")
        signal_follower("-STOP")
        await _write_much(site)
        await eventually(lambda: has_timer("c1", 2 * before_ms), within_s=3)
        await _stays(lambda: has_timer("c1", 2 * before_ms), for_s=3)
        signal_follower("-CONT")
        await eventually(lambda: has_timer(slow, 16_000), within_s=20)
    finally:
        site.power_cut()


async def _has_role(site: CentralHosts, name: str, role: str) -> bool:
    status = await site.status(name, Database.SB)
    return status is not None and status.role == role


async def _write_much(site: CentralHosts) -> None:
    remote = f"unix:{site.layout('c1').database_run(Database.OVENBIRD)}.sock"
    async with Client(Database.OVENBIRD.value, [remote]) as client:
        await client.wait_connected(timeout_s=30)
        txn = Transaction()
        txn.insert("Node", {"name": "much", "facts": "x" * BYTES})
        await client.transact(txn, timeout_s=30)


async def _has_northd_probe(site: CentralHosts, interval_ms: str) -> bool:
    async with Client(Database.NB.value, [f"unix:{site.layout('c1').database_run(Database.NB)}.sock"]) as client:
        await client.wait_connected(timeout_s=30)
        txn = Transaction()
        txn.select("NB_Global", columns=["options"])
        (row,) = (await client.transact(txn, timeout_s=30)).rows(0)
    return bool(row["options"].get("northd_probe_interval") == interval_ms)


async def _has_members(site: CentralHosts, name: str, count: int) -> bool:
    statuses = [await site.status(name, database) for database in Database]
    return all(status is not None and status.is_serving and len(status.members) == count for status in statuses)


async def _no_long_timer(site: CentralHosts, name: str) -> bool:
    """A busy machine may double the timer once or twice; the size of the log would make it 16 s."""
    return all(event["to_ms"] < 16_000 for event in site.events(name, "election_timer.changed"))


async def _stays(holds: Callable[[], Awaitable[bool]], *, for_s: float) -> None:
    until_s = time.monotonic() + for_s

    async def held() -> bool:
        if not await holds():
            pytest.fail("the condition no longer holds")
        return time.monotonic() > until_s

    await eventually(held, within_s=for_s + 5)


async def _are(timers, expected: list[int]) -> bool:  # type: ignore[no-untyped-def]
    found = await timers()
    assert found == expected
    return True
