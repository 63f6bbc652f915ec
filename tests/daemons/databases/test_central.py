"""The database tier with real servers: every startup scenario results in one cluster per database."""

import asyncio
import random
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
from tests.daemons.site import DAEMONS, CentralHosts, cluster_of
from tests.waiting import eventually

from ovenbird.client.client import Client as Api
from ovenbird.model.cluster import Cluster, Database, Host, Role
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.manifests.cluster_file import render_cluster
from ovenbird.ovsdb import Client, OvsdbError, Transaction, unixctl
from ovenbird.process.daemons import resources as allocator

pytestmark = pytest.mark.daemons
WHOLE_WITHIN_S = 20


@pytest.fixture
def sites() -> Iterator[list[CentralHosts]]:
    """Collects the sites that a test creates, and always stops them."""
    made: list[CentralHosts] = []
    yield made
    for site in made:
        site.power_cut()


@pytest.fixture
def site(tmp_path: Path, sites: list[CentralHosts]) -> CentralHosts:
    """Three central hosts, none of them started."""
    sites.append(CentralHosts(tmp_path, cluster_of(3)))
    return sites[0]


def unix_remote(site: CentralHosts, name: str) -> str:
    return f"unix:{site.layout(name).database_run(Database.OVENBIRD)}.sock"


@pytest.mark.parametrize("round_number", [0, *(pytest.param(number, marks=pytest.mark.long) for number in (1, 2))])
async def test_members_started_at_once_form_one_cluster_per_database(site: CentralHosts, round_number: int):
    names = ["c1", "c2", "c3"]
    random.Random(round_number).shuffle(names)
    site.start(*names)
    await eventually(site.is_whole, within_s=WHOLE_WITHIN_S)
    for database in Database:
        assert len(await site.cids(database)) == 1
    created = {name: len(site.events(name, "database.created")) for name in names}
    assert created == {"c1": 3, "c2": 0, "c3": 0}
    await eventually(lambda: not site.layout("c1").bootstrap_flag.exists(), within_s=5)
    assert site.layout("c1").bootstrap_flag.with_name("bootstrap.done").exists()


async def test_a_power_cut_of_all_hosts_keeps_cluster_and_data(site: CentralHosts):
    site.start()
    await eventually(site.is_whole, within_s=WHOLE_WITHIN_S)
    before = {database: await site.cids(database) for database in Database}
    async with Client("Ovenbird", [unix_remote(site, "c2")], leader_only=False) as client:
        await client.wait_connected(timeout_s=5)
        txn = Transaction()
        txn.insert("Object", {"kind": "Network", "name": "kept", "spec": "{}", "assigned": "{}", "revision": 1})
        await client.transact(txn)
    site.power_cut()
    site.power_on()
    site.start("c3", "c2", "c1")
    await eventually(site.is_whole, within_s=WHOLE_WITHIN_S)
    assert {database: await site.cids(database) for database in Database} == before
    async with Client("Ovenbird", [unix_remote(site, "c3")], leader_only=False) as client:
        await client.wait_connected(timeout_s=5)
        txn = Transaction()
        txn.select("Object", where=[("name", "==", "kept")])
        assert len((await client.transact(txn)).rows(0)) == 1


@pytest.mark.long
async def test_second_bootstrap_permission_does_not_create_a_second_cluster(site: CentralHosts):
    site.start("c1")
    await eventually(lambda: len(site.events("c1", "database.ready")) == 3, within_s=WHOLE_WITHIN_S)
    site.layout("c2").bootstrap_flag.touch()
    site.start("c2", "c3")
    await eventually(site.is_whole, within_s=WHOLE_WITHIN_S)
    for database in Database:
        assert len(await site.cids(database)) == 1
    assert site.events("c2", "database.created") == []


async def test_nothing_is_created_without_bootstrap_permission_and_the_reason_is_logged(
    tmp_path: Path, sites: list[CentralHosts]
):
    site = CentralHosts(tmp_path, cluster_of(3), permitted=())
    sites.append(site)
    site.start()
    await eventually(lambda: len(site.events("c3", "database.waiting")) == 3, within_s=WHOLE_WITHIN_S)
    assert "not permitted to create" in site.events("c3", "database.waiting")[0]["reason"]
    assert not any(site.layout(name).database_file(Database.NB).exists() for name in ("c1", "c2", "c3"))


async def test_unreachable_host_blocks_cluster_creation(tmp_path: Path, sites: list[CentralHosts]):
    away = Host(name="c3", address="192.0.2.3", roles=frozenset({Role.CENTRAL}))
    site = CentralHosts(tmp_path, Cluster(name="site", hosts=(*cluster_of(2).hosts, away)))
    sites.append(site)
    site.start("c1")
    waiting = await eventually(lambda: site.events("c1", "database.waiting"), within_s=WHOLE_WITHIN_S)
    assert "no response from c3" in waiting[0]["reason"]
    assert not site.layout("c1").database_file(Database.NB).exists()


@pytest.mark.long
async def test_pending_apply_reports_unknown_outcome_when_the_agent_stops(site: CentralHosts):
    site.start()
    await eventually(site.is_whole, within_s=WHOLE_WITHIN_S)
    api = Api([site.layout("c1").api_socket])
    text = "{kind: Network, name: NAME, spec: {cidr: 10.1.0.0/24}}"

    def declare(name: str) -> str:
        try:
            api.post("/v1/apply", {"documents": [{"file": "x", "text": text.replace("NAME", name)}]})
        except OvenbirdError as error:
            return error.code
        return "made"

    await eventually(lambda: declare("first") == "made", within_s=WHOLE_WITHIN_S)
    servers = [str(site.pids(name)["run/ovenbird/db.pid"]) for name in ("c1", "c2", "c3")]
    subprocess.run(site.enter("kill", "-STOP", *servers), check=True, timeout=5)
    waiting = asyncio.create_task(asyncio.to_thread(declare, "second"))
    await asyncio.wait((waiting,), timeout=1)
    await asyncio.to_thread(site.stop_agent, "c1")
    assert await waiting == "outcome_unknown"
    assert not [line for line in site.log("c1").read_text().splitlines() if '"level": "error"' in line]
    subprocess.run(site.enter("kill", "-CONT", *servers), check=True, timeout=5)


async def test_daemons_outlive_the_agent_and_are_adopted(site: CentralHosts):
    site.start()
    await eventually(site.is_whole, within_s=WHOLE_WITHIN_S)
    await eventually(lambda: set(site.pids("c1")) == set(DAEMONS), within_s=WHOLE_WITHIN_S)
    before = site.pids("c1")
    assert site.stop_agent("c1") < 2, "the agent must not wait for its daemons"
    assert await site.is_whole()
    site.start("c1")
    await eventually(lambda: len(site.events("c1", "daemon.adopted")) == len(DAEMONS), within_s=10)
    assert site.pids("c1") == before
    assert len(site.events("c1", "daemon.started")) == len(DAEMONS)


async def test_killed_daemon_is_restarted_and_the_others_keep_running(site: CentralHosts):
    site.start()
    await eventually(site.is_whole, within_s=WHOLE_WITHIN_S)
    await eventually(lambda: set(site.pids("c1")) == set(DAEMONS), within_s=WHOLE_WITHIN_S)
    before = site.pids("c1")
    site.kill_daemon("c1", "run/ovn/ovnnb_db.pid")
    killed = before["run/ovn/ovnnb_db.pid"]
    await eventually(lambda: site.pids("c1").get("run/ovn/ovnnb_db.pid", killed) != killed, within_s=5)
    await eventually(site.is_whole, within_s=WHOLE_WITHIN_S)
    after = site.pids("c1")
    assert {path: pid for path, pid in after.items() if "ovnnb" not in path} == {
        path: pid for path, pid in before.items() if "ovnnb" not in path
    }


@pytest.mark.long
async def test_host_that_shuts_down_never_takes_the_northd_lock_again(site: CentralHosts):
    """The other instances are paused, so the lock stays free for as long as they could take to reconnect."""

    async def northd(name: str, command: str = "status") -> str:
        with suppress(OvsdbError, OSError):
            return await unixctl(site.layout(name).ovn_run / "ovn-northd.ctl", command, timeout_s=2)
        return ""

    async def is_active(name: str) -> bool:
        return "active" in await northd(name)

    site.start()
    await eventually(site.is_whole, within_s=WHOLE_WITHIN_S)
    for name in ("c2", "c3"):
        await eventually(partial(northd, name), within_s=10)
        await northd(name, "pause")
    await eventually(lambda: is_active("c1"), within_s=10)
    layout = site.layout("c1")
    layout.shutdown_request.touch()
    await eventually(layout.handed_over.exists, within_s=20)
    with pytest.raises(AssertionError):
        await eventually(lambda: is_active("c1"), within_s=3)

    starts = len(site.events("c1", "daemon.started"))
    site.stop_agent("c1")
    site.start("c1")
    await eventually(lambda: len(site.events("c1", "host.handed_over")) == 2, within_s=20)
    assert len(site.events("c1", "daemon.started")) == starts

    layout.shutdown_request.unlink()
    await eventually(lambda: is_active("c1"), within_s=10)


@pytest.mark.long
async def test_a_changed_election_timer_reaches_every_member(site: CentralHosts):
    site.start()
    await eventually(site.is_whole, within_s=WHOLE_WITHIN_S)
    longer = Cluster(name="site", hosts=site.cluster.hosts, election_timer_ms=3000)
    for name in ("c1", "c2", "c3"):
        site.stop_agent(name)
        site.layout(name).cluster_file.write_text(render_cluster(longer))
    site.start()

    async def all_changed() -> bool:
        statuses = [await site.status(name, database) for name in ("c1", "c2", "c3") for database in Database]
        return all(status is not None and status.election_timer_ms == 3000 for status in statuses)

    await eventually(all_changed, within_s=25)


async def test_each_host_reports_itself(site: CentralHosts):
    site.start()
    async with Client("Ovenbird", [unix_remote(site, "c1")], leader_only=False) as client:
        await client.wait_connected(timeout_s=WHOLE_WITHIN_S)

        async def reports() -> dict[str, tuple[str, int]]:
            txn = Transaction()
            txn.select("Node", columns=["name", "facts", "heartbeat_s"])
            return {row["name"]: (row["facts"], row["heartbeat_s"]) for row in (await client.transact(txn)).rows(0)}

        async def settled() -> bool:
            facts = [facts for facts, _ in (await reports()).values()]
            actives = sum('"northd": "active"' in text for text in facts)
            return len(facts) == 3 and actives == 1 and all('"servers": 3' in text for text in facts)

        await eventually(settled, within_s=WHOLE_WITHIN_S)
        beats: list[tuple[str, int]] = []

        async def quiet() -> bool:
            """In an idle cluster only the heartbeat changes, and only every 5 s."""
            now = (await reports())["c2"]
            if not beats or now != beats[-1]:
                beats.append(now)
            return len(beats) > 1 and beats[-1][0] == beats[-2][0] and beats[-1][1] - beats[-2][1] >= 4

        await eventually(quiet, within_s=30)


def run_agent(site: CentralHosts, node: str) -> subprocess.CompletedProcess[str]:
    argv = [*site.agent_argv("c1")[:-1], node]
    return subprocess.run(site.enter(*argv), capture_output=True, text=True, timeout=20, check=False)


def test_host_missing_from_the_configuration_refuses_to_start(site: CentralHosts):
    refused = run_agent(site, "stranger")
    assert refused.returncode == 2
    assert "stranger" in refused.stderr
    assert "c1 (127.8.0.1), c2 (127.8.0.2), c3 (127.8.0.3)" in refused.stderr


@pytest.mark.long
async def test_a_second_agent_on_a_host_refuses_to_start(site: CentralHosts):
    site.start("c1")
    await eventually(lambda: site.events("c1", "agent.started"), within_s=10)
    refused = run_agent(site, "c1")
    assert refused.returncode == 3
    assert "already running" in refused.stderr


@pytest.mark.long
def test_a_host_without_its_address_refuses_to_start(tmp_path: Path, sites: list[CentralHosts]):
    hosts = (Host(name="c1", address="192.0.2.1", roles=frozenset({Role.CENTRAL})), *cluster_of(3).hosts[1:])
    site = CentralHosts(tmp_path, Cluster(name="site", hosts=hosts))
    sites.append(site)
    refused = run_agent(site, "c1")
    assert refused.returncode == 3
    assert "none of its interfaces has the address 192.0.2.1" in refused.stderr
    assert "c2 127.8.0.2" in refused.stderr
    assert not site.layout("c1").database_file(Database.NB).exists()


async def test_servers_use_the_configured_allocator(site: CentralHosts):
    site.start("c1")
    await eventually(lambda: len(site.events("c1", "database.ready")) == 3, within_s=WHOLE_WITHIN_S)
    loaded = allocator.environment().get("LD_PRELOAD", "libc.so")
    for path, pid in site.pids("c1").items():
        maps = subprocess.run(site.enter("cat", f"/proc/{pid}/maps"), check=True, timeout=5, capture_output=True)
        assert loaded in maps.stdout.decode(), path
