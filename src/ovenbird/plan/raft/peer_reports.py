"""The reports that central hosts exchange about their members of one database, and what follows from them. Pure.

A database server cannot know that its host lost the file, or that it was removed while it was down. A leader does not
know which hosts should be central. These reports fill the gaps. A missing or stale report means unknown.
"""

from collections.abc import Collection, Iterable, Mapping

from ovenbird.model.cluster import Database
from ovenbird.model.reports.facts import MEMBER, MemberReport, read_facts
from ovenbird.model.reports.heartbeat import HEARTBEAT_STALE_S
from ovenbird.model.reports.raft_status import RaftStatus
from ovenbird.plan.raft.quorum import majority

LONG_LOG = 500_000
"""Log entries, of at least 200 bytes each.

A server compacts a file above 10 MB once it has doubled (ovsdb-server(1)).
"""


NO_FILE = "without a file"
"""Status of a member whose host has no file for the database."""


Reports = Mapping[str, MemberReport]
"""Member reports by host."""


def member_report(status: RaftStatus, hosts: Mapping[str, str], replaced: Collection[str] = ()) -> MemberReport:
    """Return a host's report about its member.

    `hosts` maps Raft addresses to central hosts. `replaced` has the IDs of the clusters that a recovery has
    replaced with this one.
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
    """Return the member reports in the hosts' rows (name, heartbeat, facts), omitting stale ones."""
    return {
        name: read_facts(facts).databases.get(database.short, MemberReport())
        for name, heartbeat_s, facts in rows
        if abs(now_s - heartbeat_s) <= HEARTBEAT_STALE_S
    }


def replaced_cluster_ids(texts: Iterable[str], database: Database) -> frozenset[str]:
    """Return the IDs of a database's former clusters that were replaced, from host reports of any age."""
    reports = (read_facts(text).databases.get(database.short, MemberReport()) for text in texts)
    return frozenset(cid for one in reports for cid in one.replaced or ())


def predecessors(reports: Reports, cid: str) -> frozenset[str]:
    """Return the records of the clusters that cluster `cid` has replaced, according to the reports of its members."""
    records = (each for one in reports.values() if one.cid == cid for each in one.replaced or ())
    return frozenset(each for each in records if each.isascii() and each.partition("@")[0] != cid)


def recovered_at(reports: Reports, cid: str) -> int:
    """Return the last entry of a replaced cluster that its successor has, or 0 if no host reports it."""
    records = (each.partition("@") for one in reports.values() for each in one.replaced or ())
    return min((int(index) for old, _, index in records if old == cid and index.isdecimal()), default=0)


def lost_members(status: RaftStatus, hosts: Mapping[str, str], reports: Reports) -> dict[str, str]:
    """Return the members that are permanently lost according to the reports: server ID prefix -> reason."""
    without_file = {host for host, one in reports.items() if one.status == NO_FILE}
    found: dict[str, str] = {}
    for member in status.members:
        host = hosts.get(member.address, "")
        agree = [host for host, one in reports.items() if member.sid in one.strangers]
        if host in without_file:
            found[member.sid] = f"{host} has lost its database file"
        elif not host and len(agree) >= majority(len(status.members)):
            found[member.sid] = (
                f"no central host has its address, according to the configuration on {', '.join(sorted(agree))}"
            )
    return found


def retired_members(status: RaftStatus, hosts: Mapping[str, str], reports: Reports) -> dict[str, str]:
    """Return the members whose hosts are no longer central according to all reports: server ID prefix -> reason.

    A member stays if any host has not seen the change yet, or if it is a new host that the leader does not know yet.
    """
    reporting = [one for one in reports.values() if one.members is not None]
    return {
        member.sid: "its host is no longer a central host"
        for member in status.members
        if member.address not in hosts and reporting and all(member.sid in one.strangers for one in reporting)
    }


def is_listed(reports: Reports, cid: str, *, address: str = "", sid: str = "") -> bool | None:
    """Return whether the leader of a cluster lists a member; None if no leader has reported."""
    leader = next((one for one in reports.values() if one.is_leader and one.cid == cid and one.members), None)
    if leader is None or leader.members is None:
        return None
    return address in leader.members.values() or (bool(sid) and sid[:4] in leader.members)


def may_be_listed(
    rows: Collection[tuple[str, int, str]], database: Database, cid: str, address: str, now_s: float
) -> bool:
    """Return whether a cluster may still list a member with this address.

    Without a report from its leader that is unknown, unless no host has ever reported the cluster: then it is new.
    """
    listed = is_listed(fresh_reports(rows, database, now_s), cid, address=address)
    if listed is not None:
        return listed
    return any(read_facts(facts).databases.get(database.short, MemberReport()).cid == cid for _, _, facts in rows)


INCONSISTENT = "inconsistent data"
"""The text that the server uses in its storage status and in write errors."""


def may_rejoin(host: str, own: RaftStatus, reports: Reports) -> bool:
    """Whether a host may replace its inconsistent member: a consistent majority must exist and include the leader.

    Several such hosts take turns in name order, and none starts while another member is joining.

    ovsdb-server calls a log entry that it cannot apply "inconsistent data".
    It skips the change and rejects all further writes, but still reports
    itself as a healthy member, or as the leader.
    """
    others = {name: one for name, one in reports.items() if name != host}
    if any(one.status != MEMBER or (one.is_consistent is False and name < host) for name, one in others.items()):
        return False
    consistent = [one for one in others.values() if one.is_consistent and one.cid == own.cid]
    return len(consistent) >= majority(len(own.members)) and any(one.is_leader for one in consistent)
