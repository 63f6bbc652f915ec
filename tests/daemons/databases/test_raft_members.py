"""Raft membership after hosts lose their files: only members that are up or can return stay listed."""

import json
import subprocess
import uuid
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from tests.daemons.databases.raft_members_support import end, lose_disk, members
from tests.daemons.site import CentralHosts, cluster_of
from tests.raft_file import framed, records_in
from tests.waiting import eventually

from ovenbird.model.cluster import Database
from ovenbird.model.manifests.cluster_file import render_cluster
from ovenbird.model.reports.facts import MemberReport, read_facts

pytestmark = pytest.mark.daemons
WHOLE_WITHIN_S = 20


@pytest.fixture
def site(tmp_path: Path) -> Iterator[CentralHosts]:
    """Three central hosts, none of them started."""
    made = CentralHosts(tmp_path, cluster_of(3))
    yield made
    made.power_cut()


@pytest.fixture
def sites() -> Iterator[list[CentralHosts]]:
    """Collects the sites that a test creates, and stops them all."""
    made: list[CentralHosts] = []
    yield made
    for each in made:
        each.power_cut()


@pytest.fixture
def four(tmp_path: Path) -> Iterator[CentralHosts]:
    """Four central hosts, none of them started."""
    made = CentralHosts(tmp_path, cluster_of(4))
    yield made
    made.power_cut()


def kick(site: CentralHosts, name: str, database: Database, sid: str) -> None:
    """Remove a member, as `ovenbird host remove` does."""
    control = f"{site.layout(name).database_run(database)}.ctl"
    words = ["ovs-appctl", "-T", "5", "-t", control, "cluster/kick", database.value, sid]
    subprocess.run(site.enter(*words), check=True, timeout=10, capture_output=True)


@pytest.mark.long
async def test_a_host_that_lost_its_files_leaves_no_dead_member_behind(site: CentralHosts) -> None:
    site.start()
    await eventually(site.is_whole, within_s=WHOLE_WITHIN_S)
    before = {database: await site.cids(database) for database in Database}
    lose_disk(site, "c2")
    site.start("c2")
    await eventually(site.is_whole, within_s=WHOLE_WITHIN_S)
    waited = [event for event in site.events("c2", "database.waiting") if "former member" in event["reason"]]
    assert {event["database"] for event in waited} == {database.value for database in Database}, (
        "the old member is removed first"
    )

    # Delete another host's files while its agent runs. If a dead member had been left, this would lose quorum.
    for database in Database:
        site.layout("c1").database_file(database).unlink()
    for path in site.pids("c1"):
        site.kill_daemon("c1", path)
    await eventually(lambda: len(site.events("c1", "database.joining")) == len(Database), within_s=WHOLE_WITHIN_S)
    await eventually(site.is_whole, within_s=WHOLE_WITHIN_S)
    assert {database: await site.cids(database) for database in Database} == before

    def removed() -> list[tuple[str, str]]:
        events = [event for name in ("c1", "c2", "c3") for event in site.events(name, "database.member_removed")]
        return sorted((event["database"], event["host"]) for event in events)

    # Without host reports, a host may join while its former member is still listed. That member is removed afterwards.
    each_once = sorted((database.value, name) for database in Database for name in ("c1", "c2"))
    await eventually(lambda: removed() == each_once, within_s=WHOLE_WITHIN_S)


@pytest.mark.long
async def test_long_election_timer_does_not_prevent_rejoining(tmp_path: Path, sites: list[CentralHosts]) -> None:
    site = CentralHosts(tmp_path, replace(cluster_of(3), election_timer_ms=64_000))  # as for a large database
    sites.append(site)
    site.start()
    await eventually(site.is_whole, within_s=WHOLE_WITHIN_S)
    lose_disk(site, "c2")
    site.start("c2")
    await eventually(site.is_whole, within_s=WHOLE_WITHIN_S)
    removing = [event["why"] for name in ("c1", "c3") for event in site.events(name, "database.member_removing")]
    assert removing == ["c2 has lost its database file"] * len(Database), (
        "the old member must be removed before the join"
    )


@pytest.mark.long
async def test_join_that_was_interrupted_after_the_snapshot_starts_again_without_an_error(site: CentralHosts) -> None:
    def run(*words: str) -> str:
        return subprocess.run(site.enter(*words), check=True, timeout=30, capture_output=True, text=True).stdout

    async def has_two_members() -> bool:
        return await members(site, "c2") == dict.fromkeys(Database, 2)

    def has_leader_reported() -> bool:
        remote = f"unix:{site.layout('c1').database_run(Database.OVENBIRD)}.sock"
        query = json.dumps([Database.OVENBIRD.value, {"op": "select", "table": "Node", "where": []}])
        rows = json.loads(run("ovsdb-client", "--no-leader-only", "query", remote, query))[0]["rows"]
        return any(read_facts(row["facts"]).databases.get("sb", MemberReport()).is_leader for row in rows)

    site.start("c1", "c2")
    await eventually(has_two_members, within_s=WHOLE_WITHIN_S)
    await eventually(has_leader_reported, within_s=WHOLE_WITHIN_S)
    file = site.layout("c3").database_file(Database.SB)
    file.parent.mkdir(parents=True)
    own = site.cluster.raft_remote(site.cluster.hosts[2], Database.SB)
    # c2's first record is the snapshot that it received while it joined.
    header = records_in(site.layout("c2").database_file(Database.SB))[0]
    header |= {"server_id": str(uuid.uuid4()), "local_address": own}
    file.write_bytes(framed(header))

    site.start("c3")
    await eventually(site.is_whole, within_s=40)
    assert [event["error"][-40:] for event in site.events("c3", "daemon.start_failed")] == []
    assert [event["database"] for event in site.events("c3", "database.archived")] == [Database.SB.value]


@pytest.mark.long
async def test_host_removed_while_down_rejoins_and_archives_its_old_files(site: CentralHosts) -> None:
    site.start()
    await eventually(site.is_whole, within_s=WHOLE_WITHIN_S)
    end(site, "c3")
    old = {database: (await site.status("c1", database)) for database in Database}
    for database, status in old.items():
        assert status is not None
        [away] = [one for one in status.members if one.address.startswith("tcp:127.8.0.3:")]
        kick(site, "c1", database, away.sid)
    site.start("c3")
    await eventually(site.is_whole, within_s=40)
    for database in Database:
        file = site.layout("c3").database_file(database)
        assert len(list(file.parent.glob(f"{file.name}.removed-*"))) == 1


@pytest.mark.long
async def test_central_host_whose_running_member_was_removed_rejoins(site: CentralHosts) -> None:
    """That happens if a host gets the role central back before its agent has seen the removal."""
    site.start()
    await eventually(site.is_whole, within_s=WHOLE_WITHIN_S)
    statuses = {name: await site.status(name, Database.NB) for name in ("c1", "c2", "c3")}
    leader, _, removed = sorted(statuses, key=lambda name: not statuses[name].is_leader)
    kick(site, leader, Database.NB, statuses[removed].sid[:4])
    file = site.layout(removed).database_file(Database.NB)
    await eventually(lambda: list(file.parent.glob(f"{file.name}.removed-*")), within_s=30)
    await eventually(site.is_whole, within_s=WHOLE_WITHIN_S)


@pytest.mark.long
async def test_dead_member_missing_from_all_cluster_files_is_removed_automatically(site: CentralHosts) -> None:
    site.start()
    await eventually(site.is_whole, within_s=WHOLE_WITHIN_S)
    end(site, "c3")
    for name in ("c1", "c2"):
        site.stop_agent(name)
        site.layout(name).cluster_file.write_text(render_cluster(cluster_of(2)))
    site.start("c1", "c2")

    async def are_two() -> bool:
        return list((await members(site, "c1")).values()) == [2, 2, 2]

    await eventually(are_two, within_s=30)


@pytest.mark.long
async def test_host_joins_while_another_is_unresponsive(four: CentralHosts) -> None:
    async def count(wanted: int, *names: str) -> bool:
        return [list((await members(four, name)).values()) for name in names] == [[wanted] * 3] * len(names)

    first = ("c1", "c2", "c3")
    four.start(*first)
    await eventually(lambda: count(3, *first), within_s=WHOLE_WITHIN_S)
    # Do not stop ovn-northd, because its agent would replace it.
    servers = [str(pid) for path, pid in four.pids("c3").items() if path.endswith("db.pid")]
    subprocess.run(four.enter("kill", "-STOP", *servers), check=True, timeout=10)
    four.start("c4")
    await eventually(lambda: count(4, "c1", "c2", "c4"), within_s=WHOLE_WITHIN_S)
    subprocess.run(four.enter("kill", "-CONT", *servers), check=True, timeout=10)
    await eventually(four.is_whole, within_s=WHOLE_WITHIN_S)


@pytest.mark.long
async def test_host_rejoins_although_the_member_list_is_unavailable_at_first(site: CentralHosts) -> None:
    def waits() -> list[str]:
        return [one["reason"] for one in site.events("c1", "database.waiting") if "former member" in one["reason"]]

    site.start()
    await eventually(site.is_whole, within_s=WHOLE_WITHIN_S)
    servers = [str(site.pids(name)["run/ovenbird/db.pid"]) for name in ("c1", "c2", "c3")]
    subprocess.run(site.enter("kill", "-STOP", *servers), check=True, timeout=10)
    site.layout("c1").database_file(Database.NB).unlink()
    site.kill_daemon("c1", "run/ovn/ovnnb_db.pid")
    await eventually(waits, within_s=10)
    subprocess.run(site.enter("kill", "-CONT", *servers), check=True, timeout=10)
    await eventually(site.is_whole, within_s=WHOLE_WITHIN_S)
