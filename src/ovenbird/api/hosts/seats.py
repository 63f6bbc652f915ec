"""The members that count for each database's majority, and which of them live, as one central host sees them now."""

from __future__ import annotations

from collections.abc import Mapping

from ovenbird.api.hosts.members import PROBE_TIMEOUT_S, ask_members, ask_own, with_lists
from ovenbird.model.cluster import Cluster, Database
from ovenbird.model.errors import Unavailable
from ovenbird.model.layout import Layout
from ovenbird.plan.health.observation import DatabaseView, Member, MemberState
from ovenbird.plan.raft.quorum import Life, Seat

Seats = Mapping[Database, tuple[Seat, ...]]
"""Databases whose list is not known here are absent."""
PATIENT_S = 5.0
"""How long planned work waits for a member's answer: an overloaded host must not pass for a dead one."""
LIVES = {
    MemberState.LEADER: Life.LIVES,
    MemberState.FOLLOWER: Life.LIVES,
    MemberState.ABSENT: Life.AWAY,
    MemberState.GONE: Life.GONE,
    MemberState.UNKNOWN: Life.UNKNOWN,
}


async def ask_seats(cluster: Cluster, layout: Layout, timeout_s: float = PROBE_TIMEOUT_S) -> Seats:
    """Return the members on the lists that this host's own members have."""
    views = await with_lists(await ask_members(cluster, timeout_s), cluster, await ask_own(layout))
    by_name = {database.short: database for database in Database}
    return {by_name[view.name]: _seats_of(view) for view in views if view.listed is not None}


def check_known(seats: Seats, node: str) -> None:
    """Raise Unavailable if a database's list is not known on this host."""
    if missing := [database.short for database in Database if database not in seats]:
        raise Unavailable(
            f"the members of {', '.join(missing)} are not known here",
            subject=node,
            hint="ask another central host: the database servers of this one do not answer",
        )


def _seats_of(view: DatabaseView) -> tuple[Seat, ...]:
    hosts = {one.host for one in view.members}
    cut_off = Life.AWAY if view.having(MemberState.LEADER, MemberState.FOLLOWER) else Life.LIVES
    return tuple(_seat(member, hosts, cut_off) for member in view.listed or ())


def _seat(member: Member, hosts: set[str], cut_off: Life) -> Seat:
    """Return a member; one in contact with no majority lives, unless others are in contact with one."""
    life = cut_off if member.state is MemberState.DISCONNECTED else LIVES[member.state]
    host = member.host if member.host in hosts else ""
    address = member.remote if host else member.host
    return Seat(sid=member.sid[:4], address=address, host=host, life=life, why=member.why)
