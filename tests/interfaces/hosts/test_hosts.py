"""Host and database member commands, and the status of stale members: real database servers, no agents."""

import signal
import subprocess
import threading
from dataclasses import replace

import pytest
from tests.interfaces.central import Central, describe
from tests.interfaces.command import ovenbird
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird.model.cluster import Database


@pytest.fixture
def tier(tmp_path):
    """Three central hosts, all databases, the API on the first host."""
    with Central(tmp_path, describe(3)) as running:
        running.start_api()
        eventually_sync(lambda: status(running)["databases"], within_s=20)
        yield running


def status(tier: Central):
    return Client([tier.socket()]).get("/v1/status")


def reasons(tier: Central, rule: str):
    return [one for one in status(tier)["reasons"] if one["rule"] == rule]


def replace_file(tier: Central, host: str, database: Database) -> None:
    """Delete a member's file and rejoin its host, as after a disk replacement."""
    tier.kill(host, database)
    file = tier.layout(host).database_file(database)
    file.unlink()
    addresses = {one.name: f"tcp:{one.address}:{database.raft_port}" for one in tier.cluster.centrals}
    here = addresses.pop(host)
    subprocess.run(["ovsdb-tool", "join-cluster", file, database.value, here, *addresses.values()], check=True)
    tier.start(host, database)


@pytest.mark.long
def test_stale_member_is_counted_shown_and_removed(tier):
    replace_file(tier, "c2", Database.NB)
    eventually_sync(lambda: reasons(tier, "database.member_gone"), within_s=20)

    def settled():
        """Return a status that lists both members of c2. Their reports arrive separately."""
        found = status(tier)
        return found["databases"]["nb"]["counted"] == 4 and found["databases"]["nb"]["strangers"] and found

    seen = eventually_sync(settled, within_s=20)
    nb = seen["databases"]["nb"]
    assert (nb["counted"], nb["majority"], len(nb["members"])) == (4, 3, 3)
    [stale] = nb["strangers"]
    assert (stale["host"], stale["state"]) == ("c2", "gone for good")
    assert seen["databases"]["sb"]["counted"] == 3
    assert "c2 permanently lost" in ovenbird("status", server=tier.socket()).out

    shown = ovenbird("host", "remove", "c2", "--dry-run", server=tier.socket())
    assert shown.status == 0, shown.err
    assert "after this step 3 of 3, quorum is 2" in shown.out
    assert status(tier)["databases"]["nb"]["counted"] == 4

    # With another host down, 2 of 4 members are up. Nothing can be removed, and the hint names the host that is down.
    tier.kill("c3", Database.NB)
    [lost] = eventually_sync(lambda: reasons(tier, "database.no_quorum"), within_s=20)
    assert lost["hint"] == "bring back c3: quorum needs 3 of 4 members, 2 running"
    refused = ovenbird("host", "remove", "c2", server=tier.socket())
    assert refused.status == 3, refused
    assert "first bring back c3" in refused.err
    tier.start("c3", Database.NB)
    eventually_sync(lambda: status(tier)["databases"]["nb"]["quorum"], within_s=20)

    [gone] = eventually_sync(lambda: reasons(tier, "database.member_gone"), within_s=20)
    by_id = gone["hint"].rpartition("remove ")[2].strip("`")
    assert by_id == stale["sid"]
    done = eventually_sync(
        lambda: (one := ovenbird("host", "remove", by_id, "-o", "json", server=tier.socket())).status == 0 and one,
        within_s=10,
    )
    assert [(one["database"], one["sid"]) for one in done.json["removed"]] == [("nb", stale["sid"])]
    assert status(tier)["databases"]["nb"]["counted"] == 3
    again = ovenbird("host", "remove", by_id, server=tier.socket())
    assert again.status == 2, "the id must never refer to the running member"
    assert "database.member_gone" not in {one["rule"] for one in status(tier)["reasons"]}


def test_host_that_is_down_is_removed_and_one_that_is_up_is_not(tier):
    is_up = ovenbird("host", "remove", "c2", server=tier.socket())
    assert is_up.status == 3, is_up
    assert "would rejoin" in is_up.err
    unknown = ovenbird("host", "remove", "c22", server=tier.socket())
    assert unknown.status == 2, unknown
    assert "did you mean 'c2'" in unknown.err

    for database in Database:
        tier.kill("c3", database)
    done = eventually_sync(
        lambda: (one := ovenbird("host", "remove", "c3", "-o", "json", server=tier.socket())).status == 0 and one,
        within_s=10,
    )
    assert [one["database"] for one in done.json["removed"]] == ["nb", "sb", "ovenbird"]
    listed = ovenbird("host", "list", "-o", "json", server=tier.socket()).json["databases"]
    assert {name: one["counted"] for name, one in listed.items()} == {"nb": 2, "sb": 2, "ovenbird": 2}
    refused = ovenbird("host", "remove", "c1", server=tier.socket())
    assert refused.status == 3, refused


def test_running_member_of_a_host_that_is_no_longer_central_is_removed(tmp_path):
    with Central(tmp_path, describe(3)) as tier:
        former = tier.cluster.hosts[2]
        tier.cluster = replace(tier.cluster, hosts=tuple(host for host in tier.cluster.hosts if host is not former))
        tier.start_api()
        found = eventually_sync(lambda: reasons(tier, "database.member_undeclared"), within_s=20)
        assert {one["subject"] for one in found} == {"nb", "sb", "ovenbird"}
        assert f"ovenbird host remove {former.address}" in found[0]["hint"]
        done = ovenbird("host", "remove", former.address, server=tier.socket())
        assert done.status == 0, done.err
        assert done.out.count("after this step 2 of 2, quorum is 2") == 3
        assert {one["counted"] for one in status(tier)["databases"].values()} == {2}


def test_hosts_from_a_cluster_file_are_listed_but_cannot_be_applied(tier):
    client = Client([tier.socket()])
    shown = client.get("/v1/objects", query={"kind": "Host"})["objects"]
    assert [one["name"] for one in shown] == [host.name for host in tier.cluster.hosts]
    assert client.get("/v1/objects/Host/g1")["spec"]["uplinks"] == {"ext": "eth1"}
    assert client.get("/v1/objects")["objects"] == []  # so that the listing can be applied to any cluster
    declared = "{kind: Host, name: g1, spec: {address: 127.0.0.9, roles: [compute]}}"
    refused = ovenbird("apply", "-f", "-", server=tier.socket(), given=declared)
    assert refused.status == 2
    assert "/etc/ovenbird/cluster.yaml" in refused.err


def why_not(tier: Central, *words: str) -> str:
    """Return the error of a command that must be refused."""
    refused = ovenbird(*words, "-o", "json", server=tier.socket())
    assert refused.status in (2, 3), refused
    error = refused.json["error"]
    return f"{error['code']}: {error['message']}; {error['evidence']}; {error['hint']}"


@pytest.mark.long
def test_slow_member_is_waited_for_and_never_reported_as_down(tier):
    follower = next(one["host"] for one in status(tier)["databases"]["nb"]["members"][1:] if one["state"] == "follower")
    other = "c2" if follower == "c3" else "c3"
    server = tier.servers[follower, Database.NB]
    server.send_signal(signal.SIGSTOP)
    resume = threading.Timer(2, server.send_signal, (signal.SIGCONT,))
    try:
        refused = why_not(tier, "db", "restart", other)
        resume.start()
        waited = Client([tier.socket()]).post("/v1/hosts/restart", {"host": other, "dry_run": True}, timeout_s=20)
    finally:
        resume.cancel()
        server.send_signal(signal.SIGCONT)
    assert f"{follower} did not respond" in refused
    assert "bring back" not in refused
    assert len(waited["steps"]) == len(Database)


def test_maintenance_that_would_lose_quorum_is_refused(tier):
    assert "did you mean 'c2'" in why_not(tier, "db", "restart", "c22")
    assert "g1 is not a central host" in why_not(tier, "db", "move-leader", "g1")
    assert "the agent on c2 must perform this operation, but it is not reporting" in why_not(
        tier, "db", "restart", "c2"
    )  # this test runs no agents
    shown = ovenbird("db", "restart", "c2", "--dry-run", server=tier.socket())
    assert shown.out.count("3 of 3 members are up, quorum is 2; without c2 2 of 3") == 3

    tier.kill("c3", Database.NB)
    refused = eventually_sync(
        lambda: (why := why_not(tier, "db", "restart", "c2")).startswith("quorum") and why, within_s=10
    )
    assert refused.endswith("without c2 1 of 3; first bring back c3")
    assert "c3 has no running member of nb" in why_not(tier, "db", "restart", "c3")
    assert ovenbird("db", "move-leader", "c2", "--dry-run", server=tier.socket()).status == 0
    tier.kill("c2", Database.NB)
    eventually_sync(lambda: "no quorum" in why_not(tier, "db", "move-leader", "c1"), within_s=10)


def test_the_only_central_host_is_not_restarted(running):
    assert why_not(running, "db", "restart", "c1").startswith("only_member: c1 is the only member of nb")


def test_hosts_from_a_cluster_file_cannot_be_replaced_by_command(tier):
    assert "no host c9" in why_not(tier, "host", "replace", "c9", "c4")
    assert "cannot replace itself" in why_not(tier, "host", "replace", "c3", "c3")
    assert "cluster.yaml" in why_not(tier, "host", "replace", "c3", "c4")
    for database in Database:
        tier.kill("c3", database)
    eventually_sync(lambda: "described_by_file" in why_not(tier, "host", "replace", "c3", "c4"), within_s=10)
    assert {one["counted"] for one in status(tier)["databases"].values()} == {3}
