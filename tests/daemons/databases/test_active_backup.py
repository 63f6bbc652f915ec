"""Active-backup databases on two hosts. The tests call the OCF agent directly instead of running Pacemaker."""

import asyncio
import os
import re
import shutil
import signal
import subprocess
import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest
from tests.daemons.hosts.upgrade_ovn_support import older
from tests.waiting import eventually, stays_true

from ovenbird.agent.status.facts import gather_facts
from ovenbird.central.active_backup.promotion import LEASE_S
from ovenbird.central.active_backup.replica_file import condition
from ovenbird.central.active_backup.server import NOT_IN_SYNC
from ovenbird.central.active_backup.tier import ActiveBackupTier
from ovenbird.central.backups.backups import Backups
from ovenbird.model.cluster import Cluster, Database, Host, Role
from ovenbird.model.errors import Refused
from ovenbird.model.layout import Layout
from ovenbird.model.records.losses import CHANGES_LOST
from ovenbird.model.reports.facts import MEMBER
from ovenbird.operations.databases.losses import Losses
from ovenbird.ovsdb import Client, ConnectionLost, OvsdbError, Transaction
from ovenbird.plan.databases.lineage import Span
from ovenbird.plan.pacemaker.record import ReplicaStatus, Term, read_term
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.atomic_file import read_or_empty
from ovenbird.process.command import CommandFailed, run
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.schemas import SCHEMAS, packaged_schema

pytestmark = pytest.mark.daemons

AGENT = Path(__file__).parents[3] / "packaging/ocf-databases"
STARTED, NOT_RUNNING, PROMOTED = 0, 7, 8


class Attributes:
    """A stand-in for Pacemaker's node attributes, through which online hosts see each other's state."""

    def __init__(self) -> None:
        self.there: dict[str, ReplicaStatus] = {}
        self.scores: dict[str, int | None] = {}
        self.bars: dict[str, int] = {}

    def peers(self, host: str) -> Peers:
        return Peers(self, host)


class Peers:
    def __init__(self, room: Attributes, host: str) -> None:
        self._room = room
        self._host = host

    async def standings(self) -> dict[str, ReplicaStatus]:
        return dict(self._room.there)

    async def bars(self) -> dict[str, int]:
        return dict(self._room.bars)

    async def set_bar(self, host: str, number: int) -> None:
        self._room.bars[host] = number

    async def publish_received(self, marker: str) -> None:
        """Only a host with a Pacemaker hands over."""

    async def unfenced(self) -> frozenset[str]:
        return frozenset()

    async def has_majority(self) -> bool:
        return True

    async def publish(self, standing: ReplicaStatus) -> None:
        self._room.there[self._host] = standing

    async def set_score(self, score: int | None) -> None:
        self._room.scores[self._host] = score

    async def is_published(self, *_: object) -> bool:
        return True


class Machine:
    """One host: a directory and a loopback address."""

    def __init__(self, cluster: Cluster, name: str, root: Path, room: Attributes) -> None:
        self.name = name
        self.layout = Layout(root / name)
        self.lease_table = "ovenbird_lease" + re.sub(r"\W", "_", str(self.layout.root))
        self._cluster = cluster
        self._room = room
        self._parts: list[asyncio.Task[None]] = []

    def boot(self, guard: Path = AGENT) -> None:
        host = self._cluster.host(self.name)
        assert host is not None
        self.peers = self._room.peers(self.name)
        self.tier = ActiveBackupTier(self._cluster, host, self.layout, self.peers, guard)
        runs = [server.run() for server in self.tier.members.values()]
        runs.append(Losses(lambda: self._cluster, host, self.layout).run())
        self._parts = [asyncio.create_task(run) for run in (*runs, self.tier.run_upkeep(), self.tier.run_northd())]

    async def stop_agent(self) -> None:
        for part in self._parts:
            part.cancel()
        await asyncio.gather(*self._parts, return_exceptions=True)

    async def lose_power(self) -> None:
        await self.stop_agent()
        for spec in (self.tier.northd.spec, *(server.spec for server in self.tier.members.values())):
            await daemon.kill(spec)
        await daemon.kill(self.tier.guard.spec)
        await run("nft", "-f", "-", stdin=f"add table inet {self.lease_table}\ndelete table inet {self.lease_table}\n")
        for mark in (self.layout.root / "run/ovenbird").glob("databases*"):
            mark.unlink()
        for attributes in (self._room.there, self._room.bars, self._room.scores):
            attributes.pop(self.name, None)

    async def order(self, action: str) -> int:
        """Run an action of the OCF agent, as Pacemaker would."""
        variables = {"OCF_RESKEY_root": str(self.layout.root), "OCF_RESKEY_CRM_meta_on_node": self.name}
        done = await asyncio.to_thread(
            subprocess.run, [AGENT, action], env=os.environ | variables, timeout=60, capture_output=True, text=True
        )
        return done.returncode

    async def start(self) -> None:
        """Start the resource once its servers run."""
        await eventually(lambda: all(daemon.find(one.spec) for one in self.tier.members.values()), within_s=20)
        assert await self.order("start") == STARTED

    def score(self) -> int | None:
        for part in self._parts:
            if part.done():
                part.result()
        return self._room.scores.get(self.name)

    def is_known_as_active(self) -> bool:
        return self._room.there[self.name].is_active

    async def switches(self) -> int:
        """Count the switches in this host's copy of NB."""
        return await count(f"unix:{self.layout.database_run(Database.NB)}.sock")

    async def await_switches(self, number: int) -> None:
        """Wait until they have been replicated. The server restarts if it has to take another schema."""

        async def are_there() -> bool:
            with suppress(ConnectionLost):
                return await self.switches() == number
            return False

        await eventually(are_there, within_s=20)


class FailsOnce(Peers):
    """Simulates a Pacemaker that is down at the first query."""

    asked = 0

    async def standings(self) -> dict[str, ReplicaStatus]:
        self.asked += 1
        if self.asked == 1:
            raise CommandFailed(("attrd_updater",), 102, "Connection refused")
        return await super().standings()


async def count(remote: str) -> int:
    async with Client("OVN_Northbound", [remote]) as client:
        await client.wait_connected(timeout_s=10)
        txn = Transaction()
        txn.select("Logical_Switch", where=[], columns=["name"])
        return len((await client.transact(txn)).rows(0))


async def write(remote: str, name: str, *, within_s: float = 10) -> None:
    async with Client("OVN_Northbound", [remote]) as client:
        await client.wait_connected(timeout_s=within_s)
        txn = Transaction()
        txn.insert("Logical_Switch", {"name": name})
        await client.transact(txn)


@pytest.fixture
async def hosts(tmp_path: Path):
    net = f"127.9.{os.getpid() % 250}"
    both = [Host(name=f"h{i}", address=f"{net}.{i}", roles=frozenset({Role.CENTRAL})) for i in (1, 2)]
    cluster = Cluster(name="pair", hosts=tuple(both), databases="active-backup", address=f"{net}.100")
    room = Attributes()
    machines = [Machine(cluster, host.name, tmp_path, room) for host in both]
    permission = machines[0].layout.bootstrap_flag
    permission.parent.mkdir(parents=True)
    permission.touch()
    for machine in machines:
        machine.layout.state_dir.mkdir(parents=True)
        machine.boot()
    yield machines
    for machine in machines:
        await machine.lose_power()


async def test_standby_is_promoted_with_all_data_and_the_old_active_becomes_a_standby(hosts: list[Machine]) -> None:
    first, second = hosts
    active = f"tcp:{first._cluster.address}:{Database.NB.client_port}"
    assert [await one.order("monitor") for one in hosts] == [NOT_RUNNING, NOT_RUNNING]
    for one in hosts:
        await one.start()
    assert [await one.order("monitor") for one in hosts] == [STARTED, STARTED]
    await eventually(lambda: first.score() == 100, within_s=10)
    assert second.score() is None

    assert await first.order("promote") == 0
    assert await first.order("monitor") == PROMOTED
    await write(active, "one")
    await eventually(lambda: second.score() == 50, within_s=20)
    assert await second.switches() == 1
    assert [await second.order(action) for action in ("stop", "start")] == [
        0,
        0,
    ]  # as after a failure or a manual restart
    await write(active, "meanwhile")

    server = first.tier.members[Database.NB].spec
    await daemon.kill(server)  # the agent restarts it before Pacemaker notices
    assert await first.order("monitor") == PROMOTED
    await write(active, "two")
    await second.await_switches(3)
    await first.lose_power()
    assert await second.order("promote") == 0
    await write(active, "three")
    assert await count(active) == 4

    first.boot()
    await first.start()
    await eventually(lambda: first.score() == 50, within_s=20)
    assert await first.switches() == 4
    await eventually(lambda: not archives(first, Database.NB), within_s=20)  # it has nothing that the active host lacks


async def test_host_whose_snapshot_is_from_before_its_first_sync_does_not_resume(hosts: list[Machine]) -> None:
    first, second = hosts
    await second.start()
    for one in hosts:
        await one.stop_agent()
    await first.peers.publish(ReplicaStatus(term=read_term("9 h2 h1 h2"), lineage=(Span(9, 200, 262, "ab"),)))
    second.boot()
    await eventually(lambda: "h1 has newer data" in read_or_empty(second.layout.databases_held), within_s=10)
    assert second.score() is None


async def test_lineage_is_published_again_after_the_ocf_agent_has_overwritten_it(hosts: list[Machine]) -> None:
    """The other host waits for it before it takes the databases back."""
    first, second = hosts
    await second.start()

    async def has_lineage() -> bool:
        return (await first.peers.standings()).get("h2", ReplicaStatus(term=Term())).lineage is not None

    await eventually(lambda: "h2" in second._room.scores, within_s=10)
    await eventually(has_lineage, within_s=10)
    await second.peers.publish(ReplicaStatus(term=Term()))
    await eventually(has_lineage, within_s=2)


async def test_old_active_keeps_its_data_if_it_learns_of_a_later_term_while_no_host_is_active(
    hosts: list[Machine], caplog
) -> None:
    """A new active host does not say that it is active while its agent restarts."""
    first, second = hosts
    await second.start()
    await second.stop_agent()
    await promote(first)
    await write(f"tcp:{first._cluster.address}:{Database.NB.client_port}", "unreplicated")
    assert await first.order("demote") == 0
    own = read_term(first.layout.term_file.read_text()).number
    await second.peers.publish(ReplicaStatus(term=Term(number=own + 1, active="h2", successors=frozenset({"h2"}))))
    await eventually(lambda: read_term(first.layout.term_file.read_text()).active == "h2", within_s=10)
    await first.lose_power()
    second.layout.term_file.write_text(f"{own + 1} h2 h2\n")
    second.boot()
    await promote(second)
    first.boot()
    await eventually(lambda: first.score() == 50, within_s=20)
    (loss,) = await eventually(lambda: losses(caplog), within_s=20)
    assert [row.split()[:3] for row in loss.rows] == [["created", "Logical_Switch", "unreplicated"]]
    (archive,) = archives(first, Database.NB)
    assert ("unreplicated" in archive.read_text(), archive.stat().st_mode & 0o777) == (True, 0o600)


async def test_standby_is_in_sync_only_when_it_may_be_promoted_and_stays_so_when_its_agent_restarts(
    hosts: list[Machine], monkeypatch: pytest.MonkeyPatch
) -> None:
    """After HEALTHY, an operator may power the active host off."""
    first, second = hosts

    async def states() -> set[str]:
        return {one.status for one in (await gather_facts(second.tier, None)).databases.values()}

    async def replicates() -> bool:
        return all([await server.replicates() for server in second.tier.members.values()])

    for host in hosts:
        await host.start()
    await eventually(lambda: first.score() == 100, within_s=10)
    with monkeypatch.context() as unheard:
        unheard.setattr(first.peers, "standings", lambda: asyncio.sleep(0, {}))
        assert await first.order("promote") == 0
        await eventually(replicates, within_s=20)
        assert (second.score(), await states()) == (None, {NOT_IN_SYNC})
    await eventually(lambda: second.score() == 50, within_s=20)
    assert await states() == {MEMBER}

    await second.stop_agent()
    published: list[ReplicaStatus] = []
    second.boot()
    monkeypatch.setattr(second.peers, "publish", lambda standing: asyncio.sleep(0, published.append(standing)))
    await eventually(lambda: len(published) > 1, within_s=10)
    assert [one.in_sync for one in published] == [True, True], "or the active host would no longer count on it"
    assert (second.score(), await states()) == (50, {MEMBER})


@pytest.mark.long
async def test_start_fails_on_a_host_without_servers_and_works_once_they_run(hosts: list[Machine]) -> None:
    """Pacemaker promotes no host until every start has ended."""
    _, host = hosts
    await host.start()
    await host.lose_power()
    assert [await host.order(action) for action in ("start", "stop", "monitor")] == [1, 0, NOT_RUNNING]
    host.boot()
    await host.start()


@pytest.mark.parametrize(
    "meanwhile",
    ["nothing", *(pytest.param(each, marks=pytest.mark.long) for each in ("reload", "probe", "reload-and-probe"))],
)
async def test_frozen_host_rejects_writes_until_it_is_promoted_again(hosts: list[Machine], meanwhile) -> None:
    first, _ = hosts
    active = f"tcp:{first._cluster.address}:{Database.NB.client_port}"
    await promote(first)
    await eventually(first.tier.guard.up.is_set, within_s=10)
    await write(active, "before")
    guard = daemon.find(first.tier.guard.spec)
    assert guard is not None
    os.kill(guard.pid, signal.SIGSTOP)  # simulates a frozen host

    async def has_expired() -> bool:
        return "elements" not in await run("nft", "list", "set", "inet", first.lease_table, "held")

    await eventually(has_expired, within_s=10)  # a failed write would not show it: the machine may just be slow
    with pytest.raises((OvsdbError, TimeoutError)):
        await write(active, "during", within_s=1)
    assert (await first.tier.members[Database.NB].status()).is_leader  # only the expired lease blocks the writes
    if "reload" in meanwhile:  # of the firewall
        await run("nft", "delete", "table", "inet", first.lease_table)
    if "probe" in meanwhile:  # Pacemaker must not choose between this host and the one that has taken over
        assert await first.order("monitor") == STARTED
    os.kill(guard.pid, signal.SIGCONT)

    async def follows() -> bool:
        return not first.layout.databases_active.exists() and await first.order("monitor") == STARTED

    await eventually(follows, within_s=10)
    assert await first.order("promote") == 0
    await write(active, "after")


@pytest.mark.long
async def test_northd_that_is_still_starting_is_stopped_after_a_demotion(
    hosts: list[Machine], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, _ = hosts
    slow, began, ended = (tmp_path / name for name in ("ovn-northd", "began", "ended"))
    slow.write_text(f"""#!/bin/sh
case "$*" in *--detach*) ;; *) exec {shutil.which("ovn-northd")} "$@" ;; esac
touch {began}
for _ in $(seq 600); do [ -e {first.layout.databases_active} ] && sleep 0.05; done
sleep 1 # the slow start that is tested
{shutil.which("ovn-northd")} "$@" && touch {ended}
""")
    slow.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    await promote(first)
    await eventually(began.exists, within_s=10)
    assert await first.order("demote") == 0
    await eventually(ended.exists, within_s=10)
    await eventually(lambda: daemon.find(first.tier.northd.spec) is None, within_s=5)


@pytest.mark.long
async def test_replica_with_a_torn_record_takes_a_new_schema(hosts: list[Machine], tmp_path: Path) -> None:
    first, second = hosts
    await second.lose_power()
    file = second.layout.database_file(Database.NB)
    file.unlink(missing_ok=True)
    await run("ovsdb-tool", "create", str(file), str(older(Database.NB, tmp_path)))
    tear(file)
    await promote(first)
    second.boot()
    await eventually(lambda: second.score() == 50, within_s=30)


@pytest.mark.long
async def test_replica_keeps_replicating_after_a_schema_upgrade(
    hosts: list[Machine], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    first, second = hosts
    for host in hosts:
        await host.lose_power()
        host.layout.database_file(Database.NB).unlink(missing_ok=True)
    with monkeypatch.context() as before:
        before.setitem(SCHEMAS, Database.NB, older(Database.NB, tmp_path))
        for host in hosts:
            host.boot()
            await host.start()
        await eventually(lambda: first.score() == 100, within_s=10)
    assert await first.order("promote") == 0
    await eventually(lambda: second.score() == 50, within_s=20)
    active = f"tcp:{first._cluster.address}:{Database.NB.client_port}"
    await write(active, "before")
    async with Client(Database.NB.value, [active]) as controller:
        await controller.wait_connected(timeout_s=10)
        assert controller.schema.version == "5.0.0"
        await eventually(lambda: not first.tier.northd_is_wanted, within_s=10)  # the schema is too old
        await controller.call("convert", [Database.NB.value, packaged_schema(Database.NB)], timeout_s=10)
    await write(active, "after")
    await second.await_switches(2)
    await eventually(lambda: second.score() == 50, within_s=20)
    await eventually(first.tier.northd.up.is_set, within_s=20)


@pytest.mark.long
async def test_returning_host_reports_its_unreplicated_changes(
    hosts: list[Machine], caplog: pytest.LogCaptureFixture
) -> None:
    first, second = hosts
    await second.start()
    await promote(first)
    await declare(first, revision=1, name="known")
    await eventually(lambda: second.score() == 50, within_s=20)
    lag = second.tier.lag
    await eventually(lambda: lag.behind_s == dict.fromkeys(Database, 0), within_s=10)
    copy = second.tier.members[Database.OVENBIRD].spec
    await daemon.appctl(copy, "ovsdb-server/set-active-ovsdb-server", "unix:/nobody")
    await daemon.appctl(copy, "ovsdb-server/set-active-ovsdb-server-probe-interval", "5000")
    await daemon.appctl(copy, "ovsdb-server/connect-active-ovsdb-server")  # stops replication
    await declare(first, revision=2, name="lost")
    await eventually(lambda: lag.behind_s[Database.OVENBIRD] >= 2, within_s=10)
    await first.lose_power()
    assert await second.order("promote") == 0
    await eventually(lambda: not lag.behind_s, within_s=10)

    first.boot()
    (loss,) = await eventually(lambda: losses(caplog), within_s=20)
    assert list(loss.revisions) == ["2"]
    assert '"lost"' in Path(loss.archive).read_text()


@pytest.mark.long
async def test_active_host_that_was_reverted_to_a_snapshot_does_not_resume(hosts: list[Machine]) -> None:
    first, second = hosts
    await second.start()
    await promote(first)
    await eventually(lambda: second.score() == 50, within_s=20)
    await declare(first, revision=1, name="old")
    file = first.layout.database_file(Database.OVENBIRD)
    snapshot = file.read_bytes()
    await declare(first, revision=2, name="newer")
    await eventually(lambda: b'"newer"' in second.layout.database_file(Database.OVENBIRD).read_bytes(), within_s=10)
    for host in (second, first):  # after a cold start, nothing but the revisions favors the standby
        await host.lose_power()
    file.write_bytes(snapshot)
    for host in hosts:
        host.boot()
    await eventually(lambda: second.score() == 50, within_s=10)
    await eventually(lambda: "h2 has newer data than h1" in first.layout.databases_held.read_text(), within_s=10)
    await eventually(lambda: first.score() is None, within_s=10)


def losses(caplog: pytest.LogCaptureFixture) -> list:
    """Return the log records of the losses that were stored for `ovenbird db lost`."""
    return [record for record in caplog.records if record.msg == CHANGES_LOST and record.is_recorded]


def archives(host: Machine, database: Database, why: str = "former") -> list[Path]:
    file = host.layout.database_file(database)
    return sorted(file.parent.glob(f"{file.name}.{why}-*"))


async def is_examined(host: Machine) -> None:
    def is_done() -> bool:
        with suppress(FileNotFoundError):
            return all(
                '"is_resynchronized": true' in file.read_text() for file in host.layout.archive_records.glob("*.json")
            )
        return False

    await eventually(is_done, within_s=30)


async def promote(host: Machine) -> None:
    await host.start()
    await eventually(host.score, within_s=20)
    assert await host.order("promote") == 0
    await eventually(host.is_known_as_active, within_s=10)


@pytest.mark.long
async def test_standby_archives_the_changes_that_a_reverted_active_host_lacks(hosts: list[Machine], caplog) -> None:
    """The reverted host starts alone, repeats the standby's term, and accepts more changes than it has lost."""
    first, second = hosts
    await second.lose_power()
    await promote(first)
    await declare(first, revision=1, name="old")
    snapshot = {
        file: file.read_bytes() for file in (first.layout.term_file, first.tier.members[Database.OVENBIRD].file)
    }
    await first.lose_power()
    first.boot()
    await promote(first)
    replica = second.tier.members[Database.OVENBIRD].file
    second.boot()
    for count, name in enumerate(("lost", "lost-again"), start=1):
        await eventually(lambda: second.score() == 50, within_s=20)
        await declare(first, revision=2 * count, name=name)
        await eventually(lambda name=name: f'"{name}"' in replica.read_text(), within_s=10)
        for host in (second, first):
            await host.lose_power()
        for file, content in snapshot.items():
            file.write_bytes(content)
        first.boot()
        await promote(first)
        for revision in (2, 3):
            await declare(first, revision=revision, name=f"new-{count}-{revision}")
        second.boot()
        await eventually(lambda count=count: f"new-{count}-3" in replica.read_text(), within_s=20)
        await is_examined(second)
        kept = archives(second, Database.OVENBIRD)
        assert len(kept) == count
        assert f'"{name}"' in kept[-1].read_text()
    assert [list(loss.revisions)[-1] for loss in losses(caplog)] == ["2", "4"]


@pytest.mark.long
async def test_returning_host_reports_its_unreplicated_changes_after_further_terms(
    hosts: list[Machine], caplog
) -> None:
    first, second = hosts
    await promote(first)
    await declare(first, revision=1, name="known")
    await eventually(lambda: second.score() == 50, within_s=20)
    await second.lose_power()
    await declare(first, revision=2, name="lost")
    await first.lose_power()
    second.layout.term_file.write_text("3 h2 h2\n")  # as `db recover` does
    second.boot()
    await promote(second)
    await declare(second, revision=2, name="new")
    await second.lose_power()
    second.boot()
    await promote(second)  # this term begins with the revision that the first host has reached
    first.boot()
    await eventually(lambda: first.score() == 50, within_s=20)
    (loss,) = await eventually(lambda: losses(caplog), within_s=20)
    assert list(loss.revisions) == ["2"]
    for _ in range(2):  # demotions without a loss must not prune its archive
        for active, standby in ((second, first), (first, second)):
            assert await active.order("demote") == 0
            assert await standby.order("promote") == 0
            await eventually(
                lambda active=active, standby=standby: standby.is_known_as_active() and active.score() == 50,
                within_s=20,
            )
    await is_examined(first)
    assert (archives(first, Database.OVENBIRD), len(losses(caplog))) == ([Path(loss.archive)], 1)


@pytest.mark.long
async def test_hosts_resume_although_a_power_loss_has_torn_the_last_records(hosts: list[Machine], caplog) -> None:
    first, second = hosts
    await promote(first)
    await declare(first, revision=1, name="known")
    await eventually(lambda: second.score() == 50, within_s=20)
    await first.lose_power()
    await promote(second)
    await declare(second, revision=2, name="new")
    for database in Database:
        tear(first.layout.database_file(database))
    first.boot()
    await eventually(lambda: first.score() == 50, within_s=20)

    for host in hosts:
        await host.lose_power()
        tear(host.layout.database_file(Database.OVENBIRD))
    for host in hosts:
        host.boot()
    await eventually(lambda: second.score() == 100, within_s=20)
    standings = second.peers.standings
    await eventually(lambda: all(one.lineage for one in second._room.there.values()), within_s=10)
    assert len({one.lineage for one in (await standings()).values()}) == 1
    await promote(second)
    await eventually(lambda: first.score() == 50, within_s=20)
    await is_examined(first)
    assert losses(caplog) == []


async def test_bad_record_is_damage_if_it_has_all_data(tmp_path: Path) -> None:
    file = tmp_path / "nb.db"
    await run("ovsdb-tool", "create", str(file), str(SCHEMAS[Database.NB]))
    assert not condition(file).is_damaged
    await run("ovsdb-tool", "transact", str(file), '["OVN_Northbound", {"op": "insert", "table": "DNS", "row": {}}]')
    await run("ovsdb-tool", "compact", str(file))
    intact = file.read_bytes()
    tear(file)
    assert condition(file) == (len(intact), False)
    file.write_bytes(intact[:-5] + b"?" + intact[-4:])
    assert condition(file).is_damaged


async def test_crashed_server_is_checked_during_a_pause_even_if_it_has_a_monitor(
    hosts: list[Machine], monkeypatch
) -> None:
    """Version 0.2.0 started its servers with one."""
    first, _ = hosts
    await promote(first)
    spec = first.tier.members[Database.NB].spec
    await first.stop_agent()
    await daemon.stop(spec)
    monitored = await daemon.start(replace(spec, has_monitor=True))
    first.boot()
    await eventually(first.tier.members[Database.NB]._kept.up.is_set, within_s=10)
    monkeypatch.setattr(repair_pause, "until_s", time.time() + 600)
    os.kill(monitored.pid, signal.SIGSEGV)
    await eventually(lambda: (now := daemon.find(spec)) and now.parent != monitored.parent, within_s=20)


def tear(file: Path) -> None:
    """Append a record that was written only in part."""
    with file.open("ab") as stream:
        stream.write(b"OVSDB JSON 106 " + b"a" * 40 + b'\n{"_date":' + bytes(20))


async def test_term_is_published_although_the_copy_is_unreadable(hosts: list[Machine]) -> None:
    first, _ = hosts
    await first.lose_power()
    first.layout.term_file.write_text("7 h1 h1 h2\n")
    running = asyncio.create_task(first.tier.succession.run())  # without its servers
    try:
        standing = await eventually(lambda: first._room.there.get("h1"), within_s=10)
    finally:
        running.cancel()
    assert standing == ReplicaStatus(term=read_term("7 h1 h1 h2"), is_loading=True)


def flip_byte(file: Path) -> None:
    with file.open("r+b") as stream:
        stream.seek(stream.read().index(b'"early"') + 1)
        stream.write(b"E")


DAMAGES = {
    "byte": flip_byte,
    "missing": Path.unlink,
    "short": lambda file: os.truncate(
        file, file.read_bytes().rindex(b"OVSDB JSON", 0, file.read_bytes().index(b'"early"'))
    ),
}


@pytest.mark.parametrize(
    "damage", ["byte", *(pytest.param(name, marks=pytest.mark.long) for name in ("missing", "short"))]
)
async def test_damaged_file_of_the_active_host_does_not_replace_the_standbys(hosts: list[Machine], damage: str) -> None:
    first, second = hosts
    await promote(first)
    await second.start()
    active, server = f"tcp:{first._cluster.address}:{Database.NB.client_port}", first.tier.members[Database.NB]
    for name in ("early", "late"):
        await write(active, name)
    await second.await_switches(2)  # a score covers only the changes that the API has acknowledged
    await eventually(lambda: second.score() == 50, within_s=20)
    os.kill(daemon.find(server.spec).pid, signal.SIGSTOP)  # or it would write a missing file again
    DAMAGES[damage](server.file)
    for number in (signal.SIGSEGV, signal.SIGCONT):  # after which a monitor would restart it as the active server
        os.kill(daemon.find(server.spec).pid, number)
    await eventually(lambda: first.score() is None, within_s=20)
    assert "nb is damaged" in first.layout.databases_held.read_text()
    with pytest.raises(Refused, match="not in sync"):
        await Backups("pair", "h1", first.layout).make()
    assert await second.switches() == 2
    assert [await first.order("demote"), await first.order("promote"), await second.order("promote")] == [0, 1, 0]
    assert (await second.switches(), await count(active)) == (2, 2)
    await eventually(lambda: first.score() == 50, within_s=20)
    assert await first.switches() == 2
    assert len(archives(first, Database.NB, "damaged")) == (damage != "missing")


@pytest.mark.long
async def test_standby_that_stops_replicating_is_barred_and_makes_no_backups(hosts: list[Machine]) -> None:
    """Its server still says that it replicates."""
    first, second = hosts
    backups = Backups("pair", "h2", second.layout)
    await second.start()
    with pytest.raises(Refused, match="not in sync"):
        await backups.make()
    await promote(first)
    await declare(first, revision=1, name="early")
    await eventually(lambda: second.score() == 50, within_s=20)
    assert (await backups.make())[1].revision == 1
    table = f"inet {first.lease_table}_cut"
    rule = f"ip daddr {first._cluster.hosts[0].address} tcp dport {Database.SB.client_port} drop"
    await run(
        "nft", "-f", "-", stdin=f"table {table} {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}"
    )
    try:
        await eventually(lambda: second.score() is None, within_s=20)
        await eventually(lambda: first.layout.term_file.read_text().split()[2:] == ["h1"], within_s=10)
        with pytest.raises(Refused, match="not in sync"):
            await backups.make()
    finally:
        await run("nft", "delete", "table", *table.split())
    await eventually(lambda: second.score() == 50, within_s=30)


@pytest.mark.long
async def test_standby_becomes_a_successor_while_the_guard_of_an_earlier_build_runs(hosts, tmp_path: Path) -> None:
    """An upgrade leaves the guard running. Earlier ones renew the lease without recording the time."""
    first, second = hosts
    earlier = tmp_path / "earlier-agent"
    earlier.write_text(re.sub(r'(echo "\$now_s" >|touch) "\$renewed"', "true", AGENT.read_text()))
    assert earlier.read_text() != AGENT.read_text()
    await first.start()
    await second.start()
    for host in hosts:
        await host.lose_power()
    first.boot(guard=earlier)
    await eventually(lambda: daemon.find(first.tier.guard.spec), within_s=10)
    await promote(first)
    outlived_s = time.monotonic() + LEASE_S + 2
    while time.monotonic() < outlived_s:
        assert await first.order("monitor") == PROMOTED
    second.boot()
    await eventually(lambda: second.score() == 50, within_s=20)


@pytest.mark.long
async def test_guard_of_an_earlier_build_is_restarted_on_a_standby_unless_the_cluster_is_paused(
    hosts, tmp_path: Path, monkeypatch
) -> None:
    first, second = hosts
    installed = tmp_path / "installed-agent"
    shutil.copy(AGENT, installed)
    await first.start()
    await eventually(lambda: first.score() == 100 and first.tier.guard.up.is_set(), within_s=10)
    await first.stop_agent()
    await daemon.kill(first.tier.guard.spec)
    first.boot(guard=installed)
    earlier = await eventually(lambda: daemon.find(first.tier.guard.spec), within_s=10)
    assert await first.order("promote") == 0
    await second.start()
    await first.stop_agent()
    installed.unlink()
    shutil.copy(AGENT, installed)
    first.boot(guard=installed)
    await eventually(lambda: second.score() == 50, within_s=20)
    assert daemon.find(first.tier.guard.spec) == earlier
    monkeypatch.setattr(repair_pause, "until_s", time.time() + 600)
    assert await first.order("demote") == 0
    assert await second.order("promote") == 0
    await eventually(lambda: first.score() == 50, within_s=20)
    await asyncio.to_thread(stays_true, lambda: daemon.find(first.tier.guard.spec) == earlier, for_s=3)
    monkeypatch.setattr(repair_pause, "until_s", 0)
    await eventually(lambda: daemon.find(first.tier.guard.spec) not in (None, earlier), within_s=20)


@pytest.mark.long
async def test_active_host_keeps_its_lease_while_the_firewall_changes(hosts: list[Machine]) -> None:
    first, _ = hosts
    await promote(first)
    table = f"inet {first.lease_table}_busy"
    script = f"yes 'add table {table}; delete table {table}' | timeout --foreground 120 nft --interactive"
    changes = await asyncio.create_subprocess_shell(script, stdout=subprocess.DEVNULL, start_new_session=True)
    try:
        for _ in range(40):
            assert await first.order("monitor") == PROMOTED
        assert changes.returncode is None
    finally:
        with suppress(ProcessLookupError):
            os.killpg(changes.pid, signal.SIGKILL)
        await changes.wait()


async def declare(host: Machine, *, revision: int, name: str) -> None:
    """Store an object as the API does."""
    remote = f"tcp:{host._cluster.address}:{Database.OVENBIRD.client_port}"
    async with Client("Ovenbird", [remote]) as client:
        await client.wait_connected(timeout_s=10)
        txn = Transaction()
        txn.delete("Cluster", where=[])
        txn.insert("Cluster", {"name": "pair", "revision": revision})
        txn.insert("Object", {"kind": "Network", "name": name, "revision": revision})
        txn.insert("History", {"revision": revision})
        txn.insert("Node", {"name": name, "heartbeat_s": 1})
        await client.transact(txn)


@pytest.mark.long
async def test_state_is_published_again_when_pacemaker_returns(hosts: list[Machine]):
    first, _ = hosts
    await first.lose_power()
    peers = FailsOnce(first._room, "h1")
    tier = ActiveBackupTier(first._cluster, first._cluster.hosts[0], first.layout, peers, AGENT)
    first.layout.databases_held.parent.mkdir(parents=True, exist_ok=True)
    looking = asyncio.create_task(tier.succession.run())
    try:
        await eventually(lambda: "h1" in first._room.scores, within_s=10)
        assert peers.asked > 1
        assert not looking.done()
    finally:
        looking.cancel()


def test_agent_and_ocf_agent_agree_on_the_length_of_the_lease() -> None:
    assert f"\nLEASE_S={LEASE_S}\n" in AGENT.read_text()
