"""What speaks against the databases: their quorum, counted by the members that they have, and each member.

Rules of `ovenbird.plan.health.assessment`, kept apart for length.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from ovenbird.model.cluster import Database
from ovenbird.plan.health.observation import DatabaseView, Member, MemberState, Snapshot
from ovenbird.plan.health.reason import Reason, because, degraded, down, unknown
from ovenbird.plan.health.rules.replicas import replica_rules
from ovenbird.plan.raft.quorum import majority

RUNNING_STATES = (MemberState.LEADER, MemberState.FOLLOWER, MemberState.DISCONNECTED)


def database_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Judge each database, and the disks under them."""
    for database in snapshot.databases:
        if database.is_active_backup:
            yield from replica_rules(database, snapshot.observer)
            continue
        yield from _quorum(database, snapshot.observer)
        yield from _members(database)
        yield from _stale_members(database)
        yield from _consistency(database)
    yield from _two_members(snapshot)
    for disk in snapshot.disks:
        message = f"the disk under {disk.host}'s databases ({disk.directory}) is in trouble: {disk.trouble}"
        hint = "they end before it is full, and go on by themselves when there is room; a slow one delays every change"
        yield degraded("database.disk", disk.host, message, hint)


def _two_members(snapshot: Snapshot) -> Iterator[Reason]:
    """Two Raft members fail twice as often as one, and tolerate no failure either."""
    view = next(iter(snapshot.databases), None)
    if view is not None and not view.is_active_backup and len(view.members) == 2:
        message = f"the databases have two Raft members ({_hosts(view.members)}): if either fails, quorum is lost"
        hint = "`ovenbird host add NAME` adds a third central host; `ovenbird databases active-backup` works with two"
        yield degraded("database.two_members", "databases", message, hint)


def _quorum(database: DatabaseView, observer: str) -> Iterator[Reason]:
    name, voters = database.name, database.voters
    connected = database.members_in(MemberState.LEADER, MemberState.FOLLOWER)
    disconnected = database.members_in(MemberState.DISCONNECTED)
    lost = [one for one in voters if one.state not in (MemberState.LEADER, MemberState.FOLLOWER, MemberState.UNKNOWN)]
    unasked = [one for one in voters if one.state is MemberState.UNKNOWN]
    leaders = database.members_in(MemberState.LEADER)
    if not connected and len(voters) - len(lost) < database.quorum:
        yield down("database.no_quorum", name, f"{name} has no quorum: {_states(lost)}", quorum_hint(database))
    elif not connected and disconnected and unasked:
        yield down(
            "database.cut_off",
            name,
            f"{name} has no quorum as seen from {observer}: {_states(disconnected)}; "
            f"{_hosts(unasked)} could not be asked",
            f"{quorum_hint(database)}; if only {observer} is cut off, ask another central host",
        )
    elif connected and not leaders and not unasked:
        yield degraded("database.no_leader", name, f"{name} has no leader at this moment: an election is under way")
    if len(leaders) > 1:
        former = min(leaders, key=lambda one: one.term or 0).host
        hint = f"the former one commits nothing, and steps down by itself; else `ovenbird host restart {former}`"
        yield degraded("database.two_leaders", name, f"{name}: {_hosts(leaders)} each claim to lead", hint)
    if len({member.cid for member in database.members if member.cid}) > 1:
        ids = ", ".join(f"{member.host} {member.cid[:8]}" for member in database.members if member.cid)
        yield degraded(
            "database.two_clusters",
            name,
            f"{name}: its members belong to different clusters: {ids}",
            "on the hosts of the wrong one: `systemctl stop ovenbird 'ovenbird-*_db'`, move its file aside, "
            "`systemctl start ovenbird`: they join the other one",
        )


def quorum_hint(database: DatabaseView) -> str:
    """Return what gives a database its quorum back: the hosts that are off, never those that run."""
    running = [one for one in database.voters if one.state in RUNNING_STATES]
    off = [one for one in database.voters if one.state in (MemberState.ABSENT, MemberState.UNKNOWN)]
    short = database.quorum - len(running)
    needed = f"{database.quorum} of {len(database.voters)} members are needed, {len(running)} run"
    if short <= 0:
        return f"{_hosts(running)} run, and don't reach each other: check the network between them"
    if len(off) < short:
        where = f" on {running[0].host}" if running else ", on a central host that is left"
        return f"{needed}, and too few of the others can come back: `ovenbird recover`{where}"
    if len(off) == short:
        return f"bring back {_hosts(off)}: {needed}"
    return f"bring {'one' if short == 1 else short} of them back: {_hosts(off)}"


def _members(database: DatabaseView) -> Iterator[Reason]:
    if not database.members_in(MemberState.LEADER, MemberState.FOLLOWER) and database.members_in(
        MemberState.DISCONNECTED
    ):
        return  # the whole database has been judged, by the same members
    name = database.name
    for member in database.members_in(MemberState.DISCONNECTED, MemberState.ABSENT):
        yield degraded("database.member_missing", name, f"{name}: {_states([member])}", _member_hint(member))
    for member in database.members_in(MemberState.UNKNOWN):
        yield unknown(
            "database.member_unknown",
            name,
            f"{name}: {member.host} could not be asked{because(member.why)}",
            _member_hint(member),
        )


def _member_hint(member: Member) -> str:
    """Return what brings a member back. It names no database: the same trouble of all three is one matter."""
    host = member.host
    if member.state is MemberState.ABSENT:
        return f"On {host}: `systemctl start ovenbird`, which starts it; else `journalctl -u ovenbird` says why not"
    ports = ", ".join(str(database.raft_port) for database in Database)
    if member.state is MemberState.DISCONNECTED:
        return f"Let TCP {ports} pass between {host} and the other central hosts; `ovenbird host list` shows it back"
    return f"If {host} is on and reached, its server hangs: `systemctl restart 'ovenbird-*_db'` there"


def _stale_members(database: DatabaseView) -> Iterator[Reason]:
    """Judge who is on the database's list and should not be."""
    name, size = database.name, len(database.voters)
    counts = f"{name} counts {size} members, so that {majority(size)} must live"
    for one in database.stale_members:
        if one.state is MemberState.GONE:
            message = f"{counts}: the former member {one.sid} of {one.host} is gone for good"
            # By its id: once it has gone by itself, the host's name would stand for the living member.
            hint = f"it goes by itself within seconds while a majority lives; else `ovenbird host remove {one.sid}`"
            yield degraded("database.member_gone", name, message, hint)
        else:
            message = f"{counts}: one is at {one.remote}, which is no central host of this cluster ({one.state.value})"
            hint = f"`ovenbird host remove {one.host}` takes it off the list"
            yield degraded("database.member_undeclared", name, message, hint)


def _consistency(database: DatabaseView) -> Iterator[Reason]:
    if not database.inconsistent:
        return
    name, hosts = database.name, ", ".join(database.inconsistent)
    others = [
        one
        for one in database.members_in(MemberState.LEADER, MemberState.FOLLOWER)
        if one.host not in database.inconsistent
    ]
    if len(others) >= database.quorum:
        hint = "it is replaced by itself within a minute; if not, `ovenbird recover` says what is the matter"
    else:
        where = others[0].host if others else "a central host"
        hint = f"too few others are there to replace it: `ovenbird recover` on {where}"
    leads = any(one.host in database.inconsistent for one in database.members_in(MemberState.LEADER))
    message = f"{name} on {hosts} lacks a change that it could not apply, and refuses writes"
    yield (down if leads else degraded)("database.inconsistent", name, message, hint)


def _hosts(members: Iterable[Member]) -> str:
    return ", ".join(member.host for member in members)


def _states(members: list[Member]) -> str:
    return ", ".join(f"{member.host} is {member.state.value}{because(member.why)}" for member in members)
