"""The members that count for each database's majority, and which of them live, as one central host sees them now."""

from __future__ import annotations

from collections.abc import Mapping

from ovenbird.api.hosts.members import PROBE_TIMEOUT_S, local_raft_statuses, probe_members, with_raft_membership
from ovenbird.model.cluster import Cluster, Database
from ovenbird.model.errors import Unavailable
from ovenbird.model.layout import Layout
from ovenbird.plan.health.observation import DatabaseView, Member, MemberState
from ovenbird.plan.raft.quorum import Liveness, Voter

Voters = Mapping[Database, tuple[Voter, ...]]
"""Databases whose list is not known here are absent."""
MAINTENANCE_PROBE_S = 5.0
"""How long planned work waits for a member's answer: an overloaded host must not pass for a dead one."""
LIVENESS = {
    MemberState.LEADER: Liveness.UP,
    MemberState.FOLLOWER: Liveness.UP,
    MemberState.ABSENT: Liveness.DOWN,
    MemberState.GONE: Liveness.GONE,
    MemberState.UNKNOWN: Liveness.UNKNOWN,
}


async def probe_voters(cluster: Cluster, layout: Layout, timeout_s: float = PROBE_TIMEOUT_S) -> Voters:
    """Return the members on the lists that this host's own members have."""
    views = await with_raft_membership(
        await probe_members(cluster, timeout_s), cluster, await local_raft_statuses(layout)
    )
    by_name = {database.short: database for database in Database}
    return {by_name[view.name]: _voters_of(view) for view in views if view.listed is not None}


def check_membership_known(seats: Voters, node: str) -> None:
    """Raise Unavailable if a database's list is not known on this host."""
    if missing := [database.short for database in Database if database not in seats]:
        raise Unavailable(
            f"the members of {', '.join(missing)} are not known here",
            subject=node,
            hint="ask another central host: the database servers of this one do not answer",
        )


def _voters_of(view: DatabaseView) -> tuple[Voter, ...]:
    hosts = {one.host for one in view.members}
    cut_off = Liveness.DOWN if view.members_in(MemberState.LEADER, MemberState.FOLLOWER) else Liveness.UP
    return tuple(_voter(member, hosts, cut_off) for member in view.listed or ())


def _voter(member: Member, hosts: set[str], cut_off: Liveness) -> Voter:
    """Return a member; one in contact with no majority lives, unless others are in contact with one."""
    life = cut_off if member.state is MemberState.DISCONNECTED else LIVENESS[member.state]
    host = member.host if member.host in hosts else ""
    address = member.remote if host else member.host
    return Voter(sid=member.sid[:4], address=address, host=host, life=life, why=member.why)
