"""The conclusions that may be drawn from the central hosts' reports about their members."""

from dataclasses import replace

from ovenbird.model.cluster import Database
from ovenbird.model.reports.facts import HostFacts
from ovenbird.model.reports.heartbeat import HEARTBEAT_STALE_S
from ovenbird.model.reports.raft_status import Member, RaftStatus
from ovenbird.plan.raft.peer_reports import (
    NO_FILE,
    Reports,
    fresh_reports,
    is_listed,
    lost_members,
    may_be_listed,
    member_report,
    retired_members,
)

HOSTS = {f"tcp:10.0.0.{n}:6643": f"c{n}" for n in (1, 2, 3)}
FEWER = {address: name for address, name in HOSTS.items() if name != "c3"}
MEMBERS = tuple(Member(nickname=f"{n}" * 4, sid=f"{n}" * 4, address=f"tcp:10.0.0.{n}:6643") for n in (1, 2, 3))
LEADER = RaftStatus(status="cluster member", role="leader", cid="c", sid="1111-x", leader="self", members=MEMBERS)
NOW_S = 1000.0


def reports(files: dict[str, dict[str, str]], age_s: int = 0, **statuses: RaftStatus) -> Reports:
    """Return the reports of hosts whose cluster files list these central hosts."""
    facts = {
        name: HostFacts(databases={"nb": member_report(statuses.get(name, LEADER), hosts)})
        for name, hosts in files.items()
    }
    return fresh_reports([(name, int(NOW_S) - age_s, one.to_text()) for name, one in facts.items()], Database.NB, NOW_S)


def test_member_whose_host_has_no_file_is_lost() -> None:
    assert lost_members(LEADER, HOSTS, reports({"c2": HOSTS}, c2=RaftStatus(status=NO_FILE))) == {
        "2222": "c2 has lost its database file"
    }
    assert lost_members(LEADER, HOSTS, reports({"c2": HOSTS})) == {}
    assert (
        lost_members(
            LEADER, HOSTS, reports({"c2": HOSTS}, age_s=int(HEARTBEAT_STALE_S) + 1, c2=RaftStatus(status=NO_FILE))
        )
        == {}
    )


def test_member_missing_from_a_majority_of_cluster_files_is_lost() -> None:
    assert list(lost_members(LEADER, FEWER, reports({"c1": FEWER, "c2": FEWER}))) == ["3333"]
    assert lost_members(LEADER, FEWER, reports({"c1": FEWER, "c2": HOSTS})) == {}, "the file is not on every host yet"
    assert lost_members(LEADER, HOSTS, reports({"c1": HOSTS, "c2": FEWER, "c3": FEWER})) == {}, (
        "the leader's own file has it"
    )


def test_live_member_is_retired_when_no_central_host_lists_its_host() -> None:
    assert list(retired_members(LEADER, FEWER, reports({"c1": FEWER, "c2": FEWER}))) == ["3333"]
    assert retired_members(LEADER, FEWER, reports({"c1": FEWER, "c3": HOSTS})) == {}, (
        "c3 is new, and c1 does not know it yet"
    )
    assert retired_members(LEADER, FEWER, {}) == {}, "there are no reports"


def test_only_the_leader_of_the_same_cluster_decides_membership() -> None:
    known = reports({"c1": HOSTS})
    assert is_listed(known, "c", sid="2222-x") is True
    assert is_listed(known, "c", sid="9999-x") is False
    assert is_listed(known, "c", address="tcp:10.0.0.3:6643") is True
    assert is_listed(known, "other", sid="9999-x") is None
    assert is_listed(reports({"c1": HOSTS}, c1=replace(LEADER, role="follower")), "c", sid="9999-x") is None
    assert is_listed({}, "c", sid="9999-x") is None


def test_former_member_may_be_listed_until_the_leader_denies_it_unless_the_cluster_is_new() -> None:
    def may_be(cid: str, address: str, age_s: int = 0) -> bool:
        facts = HostFacts(databases={"nb": member_report(LEADER, HOSTS)}).to_text()
        return may_be_listed([("c1", int(NOW_S) - age_s, facts)], Database.NB, cid, address, NOW_S)

    here, elsewhere = "tcp:10.0.0.3:6643", "tcp:10.0.0.9:6643"
    assert may_be("c", here)
    assert not may_be("c", elsewhere)
    assert may_be("c", elsewhere, age_s=int(HEARTBEAT_STALE_S) + 1), "unknown: the leader's report is stale"
    assert not may_be("new", here), "no host has ever reported this cluster"


def test_incomplete_or_invalid_reports_are_ignored() -> None:
    rows = [("c1", 1000, '{"databases": {"nb": {"role": "leader", "status": "cluster member", "cid": "c"}}}')]
    rows += [("c2", 1000, "[]"), ("c3", 1000, "")]
    known = fresh_reports(rows, Database.NB, NOW_S)
    assert is_listed(known, "c", sid="9999-x") is None
    assert lost_members(LEADER, FEWER, known) == {}
