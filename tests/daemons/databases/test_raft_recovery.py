"""Most central hosts are permanently lost: one copy becomes the new cluster, and hosts that return later join it."""

import asyncio
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.daemons.databases.raft_members_support import end, lose_disk, members
from tests.daemons.databases.raft_recovery_support import add_switch, recover, switches
from tests.daemons.site import CentralHosts, cluster_of
from tests.waiting import eventually

from ovenbird.central.backups.backups import Backups
from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError
from ovenbird.ovsdb import Client, Transaction
from ovenbird.plan.raft.peer_reports import replaced_cluster_ids

pytestmark = [pytest.mark.daemons, pytest.mark.timeout(300)]


@pytest.fixture
def site(tmp_path: Path) -> Iterator[CentralHosts]:
    made = CentralHosts(tmp_path, cluster_of(3))
    yield made
    made.power_cut()


async def test_recovery_from_one_of_three_hosts(site: CentralHosts) -> None:
    site.start()
    await eventually(site.is_whole, within_s=20)
    await add_switch(site, "kept")
    assert recover(site, "c1")["error"]["code"] == "quorum_lives"

    lose_disk(site, "c3")
    end(site, "c2")
    await eventually(lambda: recover(site, "c1")["error"]["code"] == "may_come_back", within_s=20)
    assert "--without c2 --without c3" in recover(site, "c1", "--without", "c2")["error"]["hint"]
    assert "c1 is not lost" in recover(site, "c1", "--without", "c1")["error"]["message"]
    with pytest.raises(OvenbirdError) as refused:
        await asyncio.wait_for(Backups("site", "c1", site.layout("c1")).make(), 10)
    assert "not connected to a majority" in refused.value.evidence
    result = recover(site, "c1", "--without", "c2", "--without", "c3")
    assert result.get("recovered") == ["nb", "sb", "ovenbird"]

    async def count(name: str, wanted: int) -> bool:
        return list((await members(site, name)).values()) == [wanted] * 3

    await eventually(lambda: count("c1", 1), within_s=20)
    assert await switches(site, "c1") == ["kept"]
    site.start("c2")  # it returns with its old disk
    await eventually(lambda: count("c2", 2), within_s=60)
    site.start("c3")
    await eventually(site.is_whole, within_s=60)
    assert [len(await site.cids(database)) for database in Database] == [1, 1, 1]
    assert await switches(site, "c3") == ["kept"]
    for name, mark in (("c1", "replaced"), ("c2", "removed")):
        files = [site.layout(name).database_file(database) for database in Database]
        assert all(len(list(file.parent.glob(f"{file.name}.{mark}-*"))) == 1 for file in files)


@pytest.mark.long
async def test_excluded_hosts_that_return_together_never_serve_the_old_cluster(site: CentralHosts) -> None:
    site.start()
    await eventually(site.is_whole, within_s=20)
    end(site, "c2")
    end(site, "c3")
    without = ("--without", "c2", "--without", "c3")
    await eventually(lambda: recover(site, "c1", *without).get("recovered"), within_s=60)

    async def has_reported() -> bool:
        remote = f"unix:{site.layout('c1').database_run(Database.OVENBIRD)}.sock"
        async with Client(Database.OVENBIRD.value, [remote]) as client:
            await client.wait_connected(timeout_s=10)
            txn = Transaction()
            txn.select("Node", columns=["facts"])
            reports = [row["facts"] for row in (await client.transact(txn, timeout_s=10)).rows(0)]
        return all(replaced_cluster_ids(reports, database) for database in Database)

    await eventually(has_reported, within_s=30)
    before = {name: len(site.events(name, "database.ready")) for name in ("c2", "c3")}
    site.start("c2", "c3")

    async def has_rejoined() -> bool:
        return all(len(site.events(name, "database.joining")) >= 6 for name in before) and await site.is_whole()

    await eventually(has_rejoined, within_s=90)
    assert [len(await site.cids(database)) for database in Database] == [1, 1, 1]
    for name, count in before.items():  # a member of the old cluster would have become ready too
        assert len(site.events(name, "database.ready")) - count <= len(Database)


@pytest.mark.long
async def test_old_disk_rejoins_after_the_host_of_the_recovery_was_reinstalled(
    site: CentralHosts, tmp_path: Path
) -> None:
    site.start()
    await eventually(site.is_whole, within_s=20)
    for name in ("c1", "c2", "c3"):
        end(site, name)
    disk, snapshot = site.layout("c1").root / "var/lib", tmp_path / "snapshot"
    shutil.copytree(disk, snapshot, symlinks=True)
    site.start("c1")
    without = ("--without", "c2", "--without", "c3")
    await eventually(lambda: recover(site, "c1", *without).get("recovered"), within_s=60)
    site.start("c2", "c3")
    await eventually(site.is_whole, within_s=90)
    await add_switch(site, "after the recovery")
    await eventually(lambda: all(site.layout("c2").replaced_clusters(one).exists() for one in Database), within_s=30)

    lose_disk(site, "c1")
    for database in Database:
        site.layout("c1").replaced_clusters(database).unlink()
    site.start("c1")
    await eventually(site.is_whole, within_s=90)

    end(site, "c1")
    shutil.rmtree(disk)
    snapshot.rename(disk)
    site.start("c1")
    await eventually(site.is_whole, within_s=90)
    assert [len(await site.cids(database)) for database in Database] == [1, 1, 1]
    assert await switches(site, "c1") == ["after the recovery"]
