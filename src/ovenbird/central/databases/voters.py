"""The voting members of each database and their liveness, as currently seen from one central host."""

from __future__ import annotations

from collections.abc import Mapping

from ovenbird.central.databases.probes import PROBE_TIMEOUT_S, local_raft_statuses, probe_members, with_raft_membership
from ovenbird.model.cluster import Cluster, Database
from ovenbird.model.errors import Unavailable
from ovenbird.model.layout import Layout
from ovenbird.plan.raft.quorum import Liveness, Voter
from ovenbird.plan.status.observation import DatabaseView, Member, MemberState

Voters = Mapping[Database, tuple[Voter, ...]]
"""Databases whose member list is unknown on this host are absent."""
MAINTENANCE_PROBE_S = 5.0
"""Probe timeout before maintenance. It is long so that an overloaded host is not mistaken for a dead one."""
LIVENESS = {
    MemberState.LEADER: Liveness.UP,
    MemberState.FOLLOWER: Liveness.UP,
    MemberState.ABSENT: Liveness.DOWN,
    MemberState.GONE: Liveness.GONE,
    MemberState.UNKNOWN: Liveness.UNKNOWN,
}


async def probe_voters(cluster: Cluster, layout: Layout, timeout_s: float = PROBE_TIMEOUT_S) -> Voters:
    """Return the voters of each database according to the member lists of this host's own members."""
    views = await with_raft_membership(
        await probe_members(cluster, timeout_s), cluster, await local_raft_statuses(layout)
    )
    by_name = {database.short: database for database in Database}
    return {by_name[view.name]: _voters_of(view) for view in views if view.listed is not None}


def check_membership_known(voters: Voters, node: str) -> None:
    """Raise Unavailable if the member list of any database is unknown on this host."""
    if missing := [database.short for database in Database if database not in voters]:
        raise Unavailable(
            f"the members of {', '.join(missing)} are unknown on this host",
            subject=node,
            hint="use another central host: the database servers on this one are not responding",
        )


def _voters_of(view: DatabaseView) -> tuple[Voter, ...]:
    hosts = {one.host for one in view.members}
    cut_off = Liveness.DOWN if view.members_in(MemberState.LEADER, MemberState.FOLLOWER) else Liveness.UP
    return tuple(_voter(member, hosts, cut_off) for member in view.listed or ())


def _voter(member: Member, hosts: set[str], cut_off: Liveness) -> Voter:
    """Return a voter. A disconnected member counts as up unless other members are connected to a majority."""
    life = cut_off if member.state is MemberState.DISCONNECTED else LIVENESS[member.state]
    host = member.host if member.host in hosts else ""
    address = member.remote if host else member.host
    return Voter(sid=member.sid[:4], address=address, host=host, life=life, why=member.why)
