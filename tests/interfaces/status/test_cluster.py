"""The status of three central hosts while database members fail, hang and recover."""

import signal
import time

import pytest
from tests.interfaces.central import Central, describe
from tests.interfaces.command import ovenbird
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird.model.cluster import Database

NETWORK = "kind: Network\nname: blue\nspec: {cidr: 192.168.1.0/24}\n"


@pytest.fixture
def tier(tmp_path):
    """Three central hosts, all databases, the API on the first host."""
    with Central(tmp_path, describe(3)) as running:
        running.start_api()
        seen(running)
        yield running


def seen(tier: Central, host: str = "c1"):
    return Client([tier.socket(host)]).get("/v1/status")


def database(tier: Central, name: str):
    return seen(tier)["databases"][name]


def rules(tier: Central) -> set[tuple[str, str]]:
    return {(reason["rule"], reason["subject"]) for reason in seen(tier)["reasons"]}


def follower(tier: Central, name: str) -> str:
    """Return a host other than the observer whose member is a follower."""
    return next(m["host"] for m in database(tier, name)["members"] if m["state"] == "follower" and m["host"] != "c1")


def state(tier: Central, name: str, host: str) -> str:
    return next(m["state"] for m in database(tier, name)["members"] if m["host"] == host)


def test_status_reports_members_leader_term_and_cluster_id(tier):
    for name in ("nb", "sb", "ovenbird"):
        found = database(tier, name)
        assert found["verdict"] == "healthy"
        assert sorted(m["state"] for m in found["members"]) == ["follower", "follower", "leader"]
        assert found["leader"] == next(m["host"] for m in found["members"] if m["state"] == "leader")
        assert found["quorum"] is True
        assert found["term"] >= 1
        assert found["cid"]


def test_a_dead_member_degrades_and_a_hung_one_is_unknown(tier):
    dead = follower(tier, "nb")
    tier.kill(dead, Database.NB)
    assert state(tier, "nb", dead) == "not serving"
    assert ("database.member_missing", "nb") in rules(tier)
    assert database(tier, "nb")["quorum"] is True

    hung = follower(tier, "sb")
    process = tier.servers[hung, Database.SB]
    process.send_signal(signal.SIGSTOP)
    try:
        began = time.monotonic()
        assert state(tier, "sb", hung) == "unknown"
        assert time.monotonic() - began < 12
        assert ("database.member_unknown", "sb") in rules(tier)
        assert database(tier, "sb")["verdict"] == "degraded"
    finally:
        process.send_signal(signal.SIGCONT)
    eventually_sync(lambda: state(tier, "sb", hung) == "follower", within_s=20)
    tier.start(dead, Database.NB)
    eventually_sync(lambda: database(tier, "nb")["verdict"] == "healthy", within_s=20)


@pytest.mark.long
def test_without_quorum_a_database_is_down_and_apply_fails(tier, tmp_path):
    """The surviving host's API reports it with the documented exit codes, and nothing is partly applied."""
    file = tmp_path / "net.yaml"
    file.write_text(NETWORK)
    for host in ("c2", "c3"):
        tier.kill(host, Database.OVENBIRD)
    eventually_sync(lambda: ("database.no_quorum", "ovenbird") in rules(tier), within_s=20)
    found = ovenbird("status", "-o", "json", server=tier.socket())
    assert (found.status, found.json["verdict"]) == (5, "down")
    assert found.json["databases"]["ovenbird"]["quorum"] is False
    assert found.json["databases"]["nb"]["quorum"] is True
    assert found.json["controller"]["leader"] is None

    refused = ovenbird("apply", "-f", file, server=tier.socket())
    assert refused.status == 69
    assert "Ovenbird database" in refused.err
    assert ovenbird("get", server=tier.socket()).status == 69

    for host in ("c2", "c3"):
        tier.start(host, Database.OVENBIRD)
    eventually_sync(lambda: database(tier, "ovenbird")["verdict"] == "healthy", within_s=20)
    got = eventually_sync(lambda: (one := ovenbird("get", server=tier.socket())).status == 0 and one, within_s=20)
    assert got.out == "no objects found\n"
    assert ovenbird("apply", "-f", file, server=tier.socket()).status == 0


@pytest.mark.long
def test_host_that_reaches_no_peer_reports_a_possible_partition(tier):
    """The other members time out instead of refusing connections. They may be up, so the status names the observer."""
    others = [tier.servers[host, Database.NB] for host in ("c2", "c3")]
    for process in others:
        process.send_signal(signal.SIGSTOP)
    try:
        eventually_sync(lambda: ("database.cut_off", "nb") in rules(tier), within_s=20)
        found = seen(tier)
        assert found["cut_off"] is True
        assert found["databases"]["nb"]["quorum"] is None
        assert "as seen from c1" in found["reasons"][0]["message"]
    finally:
        for process in others:
            process.send_signal(signal.SIGCONT)
    eventually_sync(lambda: database(tier, "nb")["verdict"] == "healthy", within_s=20)


def test_status_prefers_the_host_of_the_active_controller(tier):
    tier.start_api("c2")
    both = [f"unix:{tier.socket(host)}" for host in ("c1", "c2")]
    eventually_sync(lambda: seen(tier)["controller"]["leader"], within_s=10)
    for servers in (both, reversed(both)):
        found = ovenbird("--server", ",".join(servers), "status", "-o", "json").json
        assert found["observer"] == found["controller"]["leader"]
        assert found["problems"] == []


@pytest.mark.long
def test_observer_that_is_too_slow_for_its_probes_advises_no_restart(tier):
    def steps() -> str:
        return " ".join(step for matter in seen(tier)["matters"] for step in matter["steps"])

    with tier.overloaded():
        status = seen(tier)
    overloaded = next(matter for matter in status["matters"] if matter["title"].startswith("c1 is overloaded"))
    assert any("no response" in sign for sign in overloaded["signs"])
    assert "restart" not in str(status["matters"]) + str(status["reasons"])

    process = tier.servers[follower(tier, "sb"), Database.SB]
    process.send_signal(signal.SIGSTOP)
    try:
        eventually_sync(lambda: "its server is hung" in steps(), within_s=20)
    finally:
        process.send_signal(signal.SIGCONT)
