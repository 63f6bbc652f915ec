"""What central hosts tell each other of their members of one database, through the Ovenbird database. Pure.

A member's own server knows neither that its host lost the file nor that the others removed it while it was away; a
leader does not know which hosts are meant to be central. What is not told, or told long ago, is not known.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from ovenbird.model.cluster import Database
from ovenbird.model.facts import MemberReport, read_facts
from ovenbird.model.raft_status import RaftStatus
from ovenbird.plan.raft.log_size import LONG_LOG
from ovenbird.plan.raft.quorum import majority

FRESH_S = 15.0
"""Three heartbeats of an agent."""
NO_FILE = "without a file"
"""Status of a member whose host has no file of the database."""


Reports = Mapping[str, MemberReport]
"""What hosts tell of their members, by host."""


def member_report(status: RaftStatus, hosts: Mapping[str, str], replaced: Collection[str] = ()) -> MemberReport:
    """Return what a host tells of its member.

    `hosts`: RAFT address -> central host. `replaced`: ids of clusters in whose place the host has made another one.
    """
    return MemberReport(
        status=status.status,
        role=status.role,
        term=status.term,
        leader=status.leader_address,
        servers=len(status.members),
        cid=status.cid,
        sid=status.sid,
        members={one.sid: one.address for one in status.members},
        strangers=tuple(sorted(one.sid for one in status.members if one.address not in hosts)),
        replaced=tuple(sorted(replaced)) or None,
        has_long_log=status.log_entries > LONG_LOG or None,
    )


def fresh_reports(rows: Iterable[tuple[str, int, str]], database: Database, now_s: float) -> Reports:
    """Return what hosts tell, by their rows (name, heartbeat, facts), but for those that have fallen silent."""
    return {
        name: read_facts(facts).databases.get(database.short, MemberReport())
        for name, heartbeat_s, facts in rows
        if abs(now_s - heartbeat_s) <= FRESH_S
    }


def replaced_cluster_ids(texts: Iterable[str], database: Database) -> frozenset[str]:
    """Return the ids of the clusters of a database that were given up, by hosts' facts, however old."""
    told = (read_facts(text).databases.get(database.short, MemberReport()) for text in texts)
    return frozenset(cid for one in told for cid in one.replaced or ())


def lost_members(status: RaftStatus, hosts: Mapping[str, str], said: Reports) -> dict[str, str]:
    """Return the members that never come back by what hosts tell: first digits of the server id -> why."""
    without_file = {host for host, one in said.items() if one.status == NO_FILE}
    found: dict[str, str] = {}
    for member in status.members:
        host = hosts.get(member.address, "")
        agree = [host for host, one in said.items() if member.sid in one.strangers]
        if host in without_file:
            found[member.sid] = f"{host} has lost its file"
        elif not host and len(agree) >= majority(len(status.members)):
            found[member.sid] = f"no central host has its address, by the cluster files of {', '.join(sorted(agree))}"
    return found


def retired_members(status: RaftStatus, hosts: Mapping[str, str], said: Reports) -> dict[str, str]:
    """Return the members whose hosts are central no more by what all central hosts tell: first digits -> why.

    One that has not heard of a change yet, or a new host of which the leader has not, keeps them.
    """
    tellers = [one for one in said.values() if one.members is not None]
    return {
        member.sid: "its host is no central host any more"
        for member in status.members
        if member.address not in hosts and tellers and all(member.sid in one.strangers for one in tellers)
    }


def is_listed(said: Reports, cid: str, *, address: str = "", sid: str = "") -> bool | None:
    """Return whether a member is on the list of its cluster's leader; None when no leader tells."""
    leader = next((one for one in said.values() if one.is_leader and one.cid == cid and one.members), None)
    if leader is None or leader.members is None:
        return None
    return address in leader.members.values() or (bool(sid) and sid[:4] in leader.members)


def may_be_listed(
    rows: Collection[tuple[str, int, str]], database: Database, cid: str, address: str, now_s: float
) -> bool:
    """Return whether a cluster may still count a member of that address.

    While its leader does not tell, that is not known; but a cluster of which no host has ever told is new.
    """
    listed = is_listed(fresh_reports(rows, database, now_s), cid, address=address)
    if listed is not None:
        return listed
    return any(read_facts(facts).databases.get(database.short, MemberReport()).cid == cid for _, _, facts in rows)
