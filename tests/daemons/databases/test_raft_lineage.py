"""Members that forget what they acknowledged: the loss is prevented, or else reported, and can be undone."""

import json
import os
import shutil
import signal
import subprocess
from collections.abc import AsyncIterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from tests.daemons.databases.raft_consistency_support import (
    HOSTS,
    NO_ROW,
    WITHIN_S,
    archived,
    declare,
    printed_recovery,
    run_on,
    wait_for_status,
)
from tests.daemons.databases.raft_members_support import end
from tests.daemons.databases.raft_recovery_support import add_switch, recover, switches
from tests.daemons.hosts.moved_support import ask
from tests.daemons.site import CentralHosts, cluster_of
from tests.releases import HAS_PRE_VOTE
from tests.waiting import eventually

from ovenbird.central.databases.archives import read_position
from ovenbird.central.raft.log import RaftLog
from ovenbird.central.raft.resync import reload_clients
from ovenbird.model.cluster import Database
from ovenbird.model.reports.facts import read_facts
from ovenbird.ovsdb import Client, OvsdbError, Replica, Transaction, unixctl
from ovenbird.plan.databases.lineage import last_index, read_lineage

pytestmark = [pytest.mark.daemons, pytest.mark.timeout(600), pytest.mark.long]
EVERY_DATABASE = sorted(database.value for database in Database)


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[CentralHosts]:
    made = CentralHosts(tmp_path, cluster_of(3))
    try:
        made.start()
        await eventually(made.is_whole, within_s=WITHIN_S)
        await declare(made, "old", 1)
        await declare(made, "doomed", 2)
        yield made
    finally:
        made.power_cut()


def sockets(site: CentralHosts, database: Database, hosts: Sequence[str]) -> list[str]:
    return [f"unix:{site.layout(host).database_run(database)}.sock" for host in hosts]


def client_of(site: CentralHosts, database: Database, *hosts: str) -> Client:
    return Client(database.value, sockets(site, database, hosts), leader_only=False)


async def rows(site: CentralHosts, host: str, database: Database, table: str, *columns: str) -> list[Any]:
    try:
        async with client_of(site, database, host) as client:
            await client.wait_connected(timeout_s=5)
            txn = Transaction()
            txn.select(table, columns=columns)
            return list((await client.transact(txn)).rows(0))
    except OvsdbError as error:
        raise AssertionError(str(error)) from error


async def write_everywhere(site: CentralHosts, name: str, number: int, *, seen_on: str) -> None:
    """Change all three databases: declare a network, and add a switch of another system, which ovn-northd copies."""

    async def is_in_southbound() -> bool:
        found = await rows(site, seen_on, Database.SB, "Datapath_Binding", "external_ids")
        return f"foreign-{name}" in [row["external_ids"].get("name") for row in found]

    text = f"{{kind: Network, name: {name}, spec: {{cidr: 10.{number}.0.0/24}}}}"
    await eventually(lambda: ask(site, "apply", "-f", "-", given=text, on=seen_on).status == 0, within_s=WITHIN_S)
    await add_switch(site, f"foreign-{name}")
    await eventually(is_in_southbound, within_s=WITHIN_S, every_s=0.5)


def take_snapshot(site: CentralHosts, host: str) -> Path:
    """Copy a running host's disk."""
    root = site.layout(host).root
    signal_servers(site, host, "STOP")
    shutil.copytree(root / "var/lib", root / "snapshot", ignore=shutil.ignore_patterns("*.new"))
    signal_servers(site, host, "CONT")
    return root / "snapshot"


def revert(site: CentralHosts, host: str, snapshot: Path) -> None:
    shutil.rmtree(site.layout(host).root / "var/lib")
    shutil.copytree(snapshot, site.layout(host).root / "var/lib")


def committed(site: CentralHosts, host: str, database: Database) -> int:
    log = RaftLog(site.layout(host).database_file(database))
    log.advance()
    return log.committed


def signal_servers(site: CentralHosts, host: str, name: str) -> None:
    """Freeze or resume a host's database servers."""
    servers = [str(pid) for path, pid in site.pids(host).items() if path.endswith("db.pid")]
    subprocess.run(site.enter("kill", f"-{name}", *servers), check=True, timeout=10)


async def have_leaders(site: CentralHosts, host: str) -> bool:
    return all([(status := await site.status(host, database)) and status.is_serving for database in Database])


async def terms(site: CentralHosts, host: str) -> list[int]:
    return [status.term if (status := await site.status(host, database)) else 0 for database in Database]


async def raise_terms(site: CentralHosts, host: str, above: list[int]) -> None:
    """Wait for the elections that a host without peers keeps starting. Its agent would postpone them."""

    async def are_higher() -> bool:
        return all(now > least for now, least in zip(await terms(site, host), above, strict=True))

    async def are_running() -> bool:
        return all(await terms(site, host))

    await eventually(are_running, within_s=WITHIN_S)
    if HAS_PRE_VOTE:
        return  # the term of a lone member never rises
    site.stop_agent(host)
    await eventually(are_higher, within_s=WITHIN_S, every_s=0.5)
    site.start(host)


async def raise_terms_by_transfers(site: CentralHosts) -> None:
    """Raise the terms of c1 and c2, which the pre-vote does not let a lone member do.

    Each term adds an entry. Those must be beyond the end of the log that c2 will write after its revert, because Raft
    takes entries with the same index and term for equal.
    """
    for database in Database:
        await add_entries(site, database, 150, "c1")
    above = [term + 15 for term in await terms(site, "c1")]

    async def transfer_until(database: Database, least: int) -> bool:
        statuses = {host: await site.status(host, database) for host in ("c1", "c2")}
        leader = next((host for host, status in statuses.items() if status and status.is_leader), "")
        assert leader
        if statuses[leader].term > least:
            return True
        control = f"{site.layout(leader).database_run(database)}.ctl"
        await unixctl(control, "cluster/failure-test", "transfer-leadership", timeout_s=10)
        return False

    for database, least in zip(Database, above, strict=True):
        await eventually(partial(transfer_until, database, least), within_s=WITHIN_S, every_s=0.2)


async def lose_changes(site: CentralHosts, *, freeze: bool = False, c1_can_win: bool = False) -> None:
    """c1 and c2 acknowledge changes. Then c1 goes away, and c2, reverted, elects a leader with c3.

    The side with the later term has the log that Raft prefers.
    """
    end(site, "c3")
    snapshot = take_snapshot(site, "c2")
    if c1_can_win and not HAS_PRE_VOTE:
        end(site, "c2")
        await raise_terms(site, "c1", [term + 15 for term in await terms(site, "c1")])
        site.start("c2")
    await eventually(lambda: have_leaders(site, "c2"), within_s=WITHIN_S)
    await write_everywhere(site, "lost", 3, seen_on="c1")
    assert ask(site, "delete", "network", "doomed").status == 0
    changed = "{kind: Network, name: old, spec: {cidr: 10.1.0.0/24, mtu: 1300}}"
    assert ask(site, "apply", "-f", "-", given=changed).status == 0
    await add_entries(site, Database.NB, 150, "c1")  # so that the cluster's index stays behind for long
    paused = ("c1", "c2") if c1_can_win and HAS_PRE_VOTE else ()
    if paused:  # a report of c2's new terms would reveal its revert
        signal_agents(site, signal.SIGSTOP, paused)
        await raise_terms_by_transfers(site)
    last_terms = await terms(site, "c1")
    signal_servers(site, "c1", "STOP") if freeze else end(site, "c1")
    continue_agents(site, paused)
    end(site, "c2")
    revert(site, "c2", snapshot)
    site.start("c2")
    await raise_terms(site, "c2", [0] * len(Database) if c1_can_win else last_terms)
    site.start("c3")
    await eventually(lambda: have_leaders(site, "c2"), within_s=WITHIN_S)
    await write_everywhere(site, "later", 4, seen_on="c2")
    if c1_can_win:
        ahead = [last - now for last, now in zip(last_terms, await terms(site, "c2"), strict=True)]
        assert min(ahead) > 0, "the elections of c2 and c3 have used up the lead of c1"


async def reported_losses(site: CentralHosts, on: str = "c2") -> dict[str, dict[str, Any]]:
    """Wait for the losses of NB and of the desired state, and return them by database."""

    def both() -> dict[str, dict[str, Any]]:
        done = ask(site, "db", "lost", "-o", "json", on=on)
        assert done.status == 0, done.err
        assert sorted(one["database"] for one in done.json["losses"]) == ["nb", "ovenbird"]
        return {one["database"]: one for one in done.json["losses"]}

    return await eventually(both, within_s=WITHIN_S, every_s=1)


def show(site: CentralHosts, loss: dict[str, Any], *words: str) -> str:
    done = ask(site, "db", "lost", loss["id"], "--root", str(site.layout(loss["host"]).root), *words)
    assert done.status == 0, done.err
    return done.out


def assert_named(site: CentralHosts, losses: dict[str, dict[str, Any]]) -> None:
    declared, northbound = (json.loads(show(site, losses[name], "-o", "json")) for name in ("ovenbird", "nb"))
    assert list(declared["revisions"].values()) == [["Network/lost"], ["Network/doomed"], ["Network/old"]]
    assert (declared["deleted"], declared["requests"], declared["is_partial"]) == (["Network/doomed"], [], False)
    assert [row.rpartition(" ")[0] for row in northbound["rows"]] == ["created Logical_Switch foreign-lost"]
    assert b"foreign-lost" in Path(northbound["archive"]).read_bytes()


async def assert_members_agree(site: CentralHosts, *foreign: str) -> None:
    await eventually(site.is_whole, within_s=WITHIN_S)
    await wait_for_status(site, "HEALTHY")
    for host in HOSTS:
        assert sorted(name for name in await switches(site, host) if name.startswith("foreign")) == sorted(foreign)
        datapaths = await rows(site, host, Database.SB, "Datapath_Binding", "external_ids")
        names = (row["external_ids"].get("name", "") for row in datapaths)
        assert sorted(name for name in names if name.startswith("foreign")) == sorted(foreign)


def events_of(site: CentralHosts, host: str, event: str) -> list[str]:
    return sorted({one["database"] for one in site.events(host, event)})


async def test_lost_changes_are_reported_until_acknowledged_and_can_be_applied_again(site: CentralHosts) -> None:
    await lose_changes(site)
    site.start("c1")
    losses = await reported_losses(site)
    assert_named(site, losses)
    await assert_members_agree(site, "foreign-later")
    assert events_of(site, "c1", "database.diverged") == EVERY_DATABASE
    assert all(archived(site, database) == {"c1"} for database in Database)

    manifest = show(site, losses["ovenbird"])
    assert ask(site, "apply", "-f", "-", given=manifest).status == 0
    assert ask(site, *manifest.partition("deletions: ovenbird ")[2].splitlines()[0].split()).status == 0
    objects = ask(site, "get", "networks", "-o", "json").json["objects"]
    specs = {one["name"]: (one["spec"]["cidr"], one["spec"].get("mtu")) for one in objects}
    assert specs == {"old": ("10.1.0.0/24", 1300), "lost": ("10.3.0.0/24", None), "later": ("10.4.0.0/24", None)}

    site.stop_agent("c1")
    site.start("c1")
    await wait_for_status(site, f"ovenbird db lost {losses['nb']['id']}")
    assert "ovenbird_unacknowledged_losses 2.0" in ask(site, "metrics").out
    for loss in losses.values():
        assert ask(site, "db", "acknowledge", loss["id"], on="c3").status == 0
    assert ask(site, "db", "acknowledge", losses["nb"]["id"], "-o", "json").json["error"]["code"] == "not_found"
    await eventually(lambda: "db lost" not in ask(site, "status").out, within_s=WITHIN_S)
    events = ask(site, "events", "--last", "500", "-o", "json").json["events"]
    assert [one["subject"] for one in events if one["kind"] == "changes.lost"] == ["c1", "c1"]
    assert all(Path(loss["archive"]).exists() for loss in losses.values())


@pytest.mark.parametrize("is_compacted", [False, True])
async def test_member_that_kept_running_is_replaced_and_its_clients_resynchronize(
    site: CentralHosts, is_compacted: bool
) -> None:
    """A leader that has compacted its log overwrites the member's file, and with it the evidence."""
    async with client_of(site, Database.NB, "c1") as pinned, Replica(pinned, {"Logical_Switch": ["name"]}) as replica:
        await lose_changes(site, freeze=True)
        if is_compacted:
            await outgrow_and_compact(site)
        signal_servers(site, "c1", "CONT")
        assert_named(site, await reported_losses(site))
        await assert_members_agree(site, "foreign-later")

        def foreign() -> list[str]:
            return [row["name"] for row in replica.table("Logical_Switch").values() if "foreign" in row["name"]]

        await eventually(lambda: replica.synced and foreign() == ["foreign-later"], within_s=10)
    file = site.layout("c2").database_file(Database.NB)
    await eventually(lambda: file.read_bytes().count(b'"cksum"') == 2, within_s=WITHIN_S)  # the reload's conversion


async def test_after_a_reload_no_member_sends_a_client_only_the_changes(site: CentralHosts) -> None:
    async def resume(host: str, last_id: str) -> list[Any]:
        async with client_of(site, Database.NB, host) as client:
            await client.wait_connected(timeout_s=WITHIN_S)
            request = [Database.NB.value, 0, {"NB_Global": [{"columns": ["name"]}]}, last_id]
            return list(await client.call("monitor_cond_since", request, timeout_s=WITHIN_S))

    await write_everywhere(site, "before", 3, seen_on="c1")
    _, last_id, _ = await resume("c1", NO_ROW)
    assert (await resume("c1", last_id))[0] is True
    async with Client(Database.NB.value, sockets(site, Database.NB, HOSTS)) as client:
        await client.wait_connected(timeout_s=WITHIN_S)
        await reload_clients(client, Database.NB)
    await write_everywhere(site, "after", 4, seen_on="c1")
    await assert_members_agree(site, "foreign-before", "foreign-after")
    assert [(await resume(host, last_id))[0] for host in HOSTS] == [False] * len(HOSTS)


async def replace_log_of_c3(site: CentralHosts) -> None:
    """Let c1 return as the leader. The agents are frozen, because their own writes could make members inconsistent."""
    await lose_changes(site, freeze=True, c1_can_win=True)
    signal_agents(site, signal.SIGSTOP)
    signal_servers(site, "c2", "STOP")  # or c3 could vote for it
    signal_servers(site, "c1", "CONT")
    await eventually(lambda: has_replaced_entries(site, "c3"), within_s=WITHIN_S)


def has_replaced_entries(site: CentralHosts, host: str) -> bool:
    logs = [RaftLog(site.layout(host).database_file(database)) for database in Database]
    for log in logs:
        log.advance()
    return all(log.replaced_at for log in logs)


def signal_agents(site: CentralHosts, number: signal.Signals, hosts: Sequence[str] = HOSTS) -> None:
    for host in hosts:
        os.kill(site.agent_pid(host), number)


def continue_agents(site: CentralHosts, hosts: Sequence[str]) -> None:
    signal_agents(site, signal.SIGCONT, hosts)
    for host in hosts:  # nsenter stops when its child does
        site.agents[host].send_signal(signal.SIGCONT)


def resume_agents(site: CentralHosts) -> None:
    """Resume them without the servers that have diverged, so that nothing is written through those."""
    for host in ("c2", "c3"):
        signal_servers(site, host, "KILL")
    continue_agents(site, HOSTS)


async def test_write_through_a_member_with_a_replaced_log_is_reported_and_named_by_the_recovery(
    site: CentralHosts,
) -> None:
    """ovsdb-server commits it, although no member can apply it once all have the leader's entries."""
    await replace_log_of_c3(site)
    async with client_of(site, Database.NB, "c3") as client:
        await client.wait_connected(timeout_s=WITHIN_S)
        txn = Transaction()
        txn.delete("Logical_Switch", where=[("name", "==", "foreign-later")])
        txn.insert("Logical_Switch", {"name": "foreign-forwarded"})
        await client.transact(txn, timeout_s=WITHIN_S)
    resume_agents(site)
    command = printed_recovery(await wait_for_status(site, "nb on c1, c2, c3 is inconsistent"))
    assert "  created Logical_Switch foreign-forwarded " in run_on(site, "c1", command)
    await assert_members_agree(site, "foreign-lost")
    await add_switch(site, "new")


async def test_returning_member_that_wins_the_election_and_replaces_the_entries_of_the_majority(
    site: CentralHosts,
) -> None:
    await replace_log_of_c3(site)
    member = await site.status("c3", Database.SB)
    # The leader's entries may not apply to the diverged content, and the agent may notice that first.
    site.layout("c3").inconsistent_member(Database.SB).write_text(f"{member.sid}\n")
    signal_servers(site, "c2", "CONT")
    await eventually(lambda: has_replaced_entries(site, "c2"), within_s=WITHIN_S)
    resume_agents(site)
    for host in ("c2", "c3"):
        await eventually(
            lambda host=host: events_of(site, host, "database.rewound") == EVERY_DATABASE, within_s=WITHIN_S
        )
    await assert_members_agree(site, "foreign-lost")
    assert (await site.status("c3", Database.SB)).sid == member.sid, "the rewound member was replaced"

    def summaries() -> set[tuple[str, str]]:
        losses = ask(site, "db", "lost", "-o", "json").json.get("losses", ())
        return {(one["host"], one["summary"]) for one in losses if one["database"] == "ovenbird"}

    lost = "ovenbird has lost 1 acknowledged change: Network/later"
    await eventually(lambda: summaries() == {("c2", lost), ("c3", lost)}, within_s=WITHIN_S, every_s=1)
    await declare(site, "new", 5)


async def add_entries(site: CentralHosts, database: Database, count: int, *hosts: str) -> None:
    table, column = {
        Database.NB: ("NB_Global", "external_ids"),
        Database.SB: ("SB_Global", "external_ids"),
        Database.OVENBIRD: ("Cluster", "marks"),
    }[database]
    async with client_of(site, database, *hosts) as client:
        await client.wait_connected(timeout_s=WITHIN_S)
        for number in range(count):
            txn = Transaction()
            txn.mutate(table, column, "delete", ("n",), where=[])
            txn.mutate(table, column, "insert", {"n": str(number)}, where=[])
            await client.transact(txn)


async def outgrow_and_compact(site: CentralHosts) -> None:
    for database in (Database.NB, Database.OVENBIRD):
        behind = max(0, committed(site, "c1", database) - committed(site, "c2", database))
        await add_entries(site, database, behind + 10, "c2", "c3")
        for host in ("c2", "c3"):
            control = f"{site.layout(host).database_run(database)}.ctl"
            await unixctl(control, "ovsdb-server/compact", database.value, timeout_s=WITHIN_S)


async def test_changes_that_a_recovery_left_behind_are_reported_when_their_host_returns(site: CentralHosts) -> None:
    end(site, "c3")
    await eventually(lambda: have_leaders(site, "c1"), within_s=WITHIN_S)
    await write_everywhere(site, "lost", 3, seen_on="c1")
    end(site, "c1")
    end(site, "c2")
    site.start("c3")
    words = ("--without", "c1", "--without", "c2")
    await eventually(lambda: len(recover(site, "c3", *words).get("recovered", ())) == 3, within_s=WITHIN_S)
    site.start("c1")
    losses = await reported_losses(site, on="c3")
    assert list(json.loads(show(site, losses["ovenbird"], "-o", "json"))["revisions"].values()) == [["Network/lost"]]
    assert "# Row: created Logical_Switch foreign-lost" in show(site, losses["nb"])


@pytest.mark.parametrize("how", ["reverted disk", "old files", "truncated files"])
async def test_member_that_is_older_than_its_last_run_does_not_vote(site: CentralHosts, how: str) -> None:
    snapshot = take_snapshot(site, "c2")
    layout = site.layout("c2")
    files = {database: layout.database_file(database) for database in Database}
    before = {database: committed(site, "c2", database) for database in Database}
    await write_everywhere(site, "early", 3, seen_on="c2")

    async def has_c3_seen_more() -> bool:
        nodes = await rows(site, "c3", Database.OVENBIRD, "Node", "name", "facts")
        reports = next(read_facts(row["facts"]).databases for row in nodes if row["name"] == "c2")
        return all(last_index(read_lineage(reports[one.short].lineage)) > before[one] + 1 for one in Database)

    def has_c2_recorded_more() -> bool:
        return all(last_index(read_lineage(read_position(layout, one).lineage)) > before[one] + 1 for one in Database)

    await eventually(has_c3_seen_more if how == "reverted disk" else has_c2_recorded_more, within_s=90, every_s=0.5)
    end(site, "c3")
    await eventually(lambda: have_leaders(site, "c2"), within_s=WITHIN_S)
    await write_everywhere(site, "kept", 4, seen_on="c2")
    end(site, "c1")
    end(site, "c2")
    if how == "reverted disk":
        revert(site, "c2", snapshot)
    for file in files.values() if how != "reverted disk" else ():
        old = snapshot / file.relative_to(layout.root / "var/lib")
        file.write_bytes(old.read_bytes() if how == "old files" else file.read_bytes()[: old.stat().st_size])

    site.start("c3")
    await eventually(lambda: site.status("c3", Database.OVENBIRD), within_s=WITHIN_S)
    site.start("c2")
    await eventually(lambda: events_of(site, "c2", "database.outdated") == EVERY_DATABASE, within_s=WITHIN_S)
    witnesses = {one["witness"] for one in site.events("c2", "database.outdated")}
    assert witnesses == {"c3" if how == "reverted disk" else "this host"}
    assert "ovenbird on c2 is outdated" in await wait_for_status(site, "no quorum", on="c2")
    assert not any(archived(site, database) for database in Database), "it may be needed if c1 never returns"

    site.start("c1")
    await assert_members_agree(site, "foreign-early", "foreign-kept")
    assert ask(site, "get", "network", "kept", on="c2").status == 0
    assert all(archived(site, database) == {"c2"} for database in Database)
    await eventually(lambda: not any(layout.archive_records.iterdir()), within_s=WITHIN_S)
    assert ask(site, "db", "lost", "-o", "json").json["losses"] == []


async def test_lag_elections_compaction_and_a_power_cut_are_not_differences(site: CentralHosts) -> None:
    end(site, "c1")
    await eventually(lambda: have_leaders(site, "c2"), within_s=WITHIN_S)
    await write_everywhere(site, "missed", 3, seen_on="c2")
    await outgrow_and_compact(site)
    site.start("c1")
    await assert_members_agree(site, "foreign-missed")
    site.power_cut()
    site.power_on()
    site.start()
    await assert_members_agree(site, "foreign-missed")
    assert not [
        one for host in HOSTS for kind in ("diverged", "outdated") for one in events_of(site, host, f"database.{kind}")
    ]
