"""Probes every member of the three databases in parallel, each with its own timeout."""

import asyncio
import errno
from collections.abc import Collection, Mapping
from dataclasses import replace

from ovenbird.central.databases.archives import read_position
from ovenbird.central.databases.consistency import is_inconsistent
from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.errors import Unavailable
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import DIVERGED, OUTDATED, HostFacts, MemberReport
from ovenbird.model.reports.raft_status import Member as ListedMember
from ovenbird.model.reports.raft_status import RaftStatus, parse_raft_status
from ovenbird.ovsdb import OvsdbError, ServerDatabase, probe_server, unixctl
from ovenbird.plan.raft.quorum import Liveness, Voter
from ovenbird.plan.status.observation import DatabaseView, Member, MemberState
from ovenbird.process.system.keys import tls_of

PROBE_TIMEOUT_S = 1.0
SECOND_TRY_S = 1.5
CONTROL_TIMEOUT_S = 1.0

Statuses = Mapping[Database, RaftStatus]
"""Raft status of this host's own members. Members that did not respond are absent."""
Terms = Mapping[tuple[str, Database], tuple[int, float]]
"""(host, database) -> (Raft term, its age in seconds), from control sockets and agents. `_Server` has no terms."""


async def probe_members(cluster: Cluster, timeout_s: float = PROBE_TIMEOUT_S) -> tuple[DatabaseView, ...]:
    """Return every database with the state of each expected member. Takes at most `timeout_s`."""
    asked = [(database, host) for database in Database for host in cluster.centrals]
    members = await asyncio.gather(*(probe_member(cluster, database, host, timeout_s) for database, host in asked))
    return tuple(
        DatabaseView(
            name=database.short,
            members=tuple(member for (of, _), member in zip(asked, members, strict=True) if of is database),
        )
        for database in Database
    )


async def reprobe_slow_members(
    views: tuple[DatabaseView, ...], cluster: Cluster, alive: Collection[str]
) -> tuple[DatabaseView, ...]:
    """Probe unresponsive members again, with a longer timeout, if their hosts are `alive` and may only be busy."""
    hosts = {host.name: host for host in cluster.centrals if host.name in alive}

    async def member(database: Database, one: Member) -> Member:
        is_slow = one.state is MemberState.UNKNOWN and one.host in hosts
        return await probe_member(cluster, database, hosts[one.host], SECOND_TRY_S) if is_slow else one

    async def view(database: Database, first: DatabaseView) -> DatabaseView:
        return replace(first, members=tuple(await asyncio.gather(*(member(database, one) for one in first.members))))

    return tuple(await asyncio.gather(*map(view, Database, views, strict=False)))


async def probe_member(cluster: Cluster, database: Database, host: Host, timeout_s: float = PROBE_TIMEOUT_S) -> Member:
    """Return the state that one member reports for itself."""
    return await _probe(cluster, database, host.name, host.address, timeout_s)


async def _probe(
    cluster: Cluster, database: Database, name: str, address: str, timeout_s: float = PROBE_TIMEOUT_S
) -> Member:
    remote = cluster.remote(address, database)
    state, why, cid, sid = MemberState.UNKNOWN, "", "", ""
    try:
        rows = await probe_server(remote, tls=tls_of(cluster), timeout_s=timeout_s)
        row = next((row for row in rows if row.name == database.value), None)
        state, why = state_of(row, database)
        cid, sid = (str(row.cid or ""), str(row.sid or "")) if row else ("", "")
    except (OvsdbError, OSError) as error:
        state = MemberState.ABSENT if is_refused(error) else MemberState.UNKNOWN
        why = "connection refused" if is_refused(error) else str(error) or type(error).__name__
    return Member(host=name, remote=remote, state=state, why=why, cid=cid, sid=sid)


async def local_raft_status(layout: Layout, database: Database) -> RaftStatus:
    """Query one member of this host through its control socket. Raises `OvsdbError`."""
    control = f"{layout.database_run(database)}.ctl"
    return parse_raft_status(await unixctl(control, "cluster/status", database.value, timeout_s=CONTROL_TIMEOUT_S))


async def local_raft_statuses(layout: Layout) -> Statuses:
    """Query this host's members through their control sockets for terms and member lists, which `_Server` lacks."""

    async def status(database: Database) -> RaftStatus | None:
        try:
            return await local_raft_status(layout, database)
        except OvsdbError:
            return None

    found = await asyncio.gather(*(status(database) for database in Database))
    return {database: one for database, one in zip(Database, found, strict=True) if one is not None}


async def with_raft_membership(
    views: tuple[DatabaseView, ...], cluster: Cluster, own: Statuses
) -> tuple[DatabaseView, ...]:
    """Return the database views with the Raft member lists of this host's members added."""
    lists = {database.short: (database, status.members) for database, status in own.items()}

    async def filled(view: DatabaseView) -> DatabaseView:
        if view.name not in lists or not lists[view.name][1]:
            return view
        database, members = lists[view.name]
        return replace(
            view,
            listed=tuple(
                await asyncio.gather(*(_resolve_listed_member(database, view, cluster, one) for one in members))
            ),
        )

    return tuple(await asyncio.gather(*(filled(view) for view in views)))


async def _resolve_listed_member(
    database: Database, view: DatabaseView, cluster: Cluster, listed: ListedMember
) -> Member:
    """Classify a listed member as a host's current member, a host's stale member, or a member on an unknown host."""
    own = next((one for one in view.members if one.sid.startswith(listed.sid)), None)
    address = _ip_of(listed.address)
    if own is not None:
        has_moved = _ip_of(own.remote) != address
        return replace(own, why=f"about to leave its old address {address}") if has_moved else own
    # By the view and not by `cluster`, whose hosts may have changed during the probes.
    there = next((one for one in view.members if _ip_of(one.remote) == address), None)
    if there is None:
        found = await _probe(cluster, database, address, address)
        return replace(found, sid=listed.sid)
    if not there.sid:
        return replace(there, sid=listed.sid)
    why = "its host lost the database file and rejoined as a new member"
    return Member(host=there.host, remote=there.remote, state=MemberState.GONE, why=why, sid=listed.sid)


def _ip_of(remote: str) -> str:
    """Return the IP address of `ssl:ADDRESS:PORT`."""
    return remote.partition(":")[2].rpartition(":")[0].strip("[]")


async def first_unsettled_member(cluster: Cluster, node: str, layout: Layout) -> str:
    """Return the first problem that keeps a database from having exactly the declared members, all up, or "".

    `node` is the name of this host.
    """
    own, views = await local_raft_statuses(layout), await probe_members(cluster)
    for database, view in zip(Database, views, strict=True):
        status = own.get(database)
        declared = {cluster.raft_remote(host, database) for host in cluster.centrals}
        if status is None or not status.is_serving or status.is_changing:
            return f"{database.short} on {node} is not ready"
        if strange := declared ^ {member.address for member in status.members}:
            return f"{database.short} has a missing or unexpected member at {min(strange)}"
        for member in view.members:
            if member.state not in (MemberState.LEADER, MemberState.FOLLOWER):
                return f"{database.short} on {member.host} is not ready"
    return ""


def with_terms(views: tuple[DatabaseView, ...], terms: Terms) -> tuple[DatabaseView, ...]:
    """Return the database views with the members' Raft terms filled in where they are known."""
    by_name = {(host, database.short): term_and_age for (host, database), term_and_age in terms.items()}

    def filled(view: DatabaseView, member: Member) -> Member:
        term, age_s = by_name.get((member.host, view.name), (None, None))
        return replace(member, term=term, term_age_s=age_s)

    return tuple(replace(view, members=tuple(filled(view, member) for member in view.members)) for view in views)


def with_inconsistent(
    views: tuple[DatabaseView, ...], reports: Collection[HostFacts], layout: Layout
) -> tuple[DatabaseView, ...]:
    """Return the database views with the inconsistent members, according to host reports and local findings."""
    sids = {one.sid for facts in reports for one in facts.databases.values() if one.is_consistent is False}

    def filled(database: Database, view: DatabaseView) -> DatabaseView:
        hosts = (one.host for one in view.members if one.sid in sids or is_inconsistent(layout, database, one.sid))
        return replace(view, inconsistent=tuple(hosts))

    return tuple(filled(database, view) for database, view in zip(Database, views, strict=True))


def with_withdrawn(
    views: tuple[DatabaseView, ...], reports: Mapping[str, HostFacts], node: str, layout: Layout
) -> tuple[DatabaseView, ...]:
    """Return the database views with the outdated and diverged members. Without quorum, only `node`'s are known."""

    def filled(database: Database, view: DatabaseView) -> DatabaseView:
        hosts = (member.host for member in view.members if member.host in reports)
        known = {host: reports[host].databases.get(database.short, MemberReport()) for host in hosts}
        own = read_position(layout, database)
        if own.fault and layout.database_file(database).exists():
            known[node] = MemberReport(status=own.fault, sid=own.sid)
        withdrawn = {
            member.host: one.status
            for member in view.members
            if (one := known.get(member.host)) and one.status in (DIVERGED, OUTDATED) and member.sid in ("", one.sid)
        }
        return replace(view, withdrawn=withdrawn)

    return tuple(filled(database, view) for database, view in zip(Database, views, strict=True))


def state_of(row: ServerDatabase | None, database: Database) -> tuple[MemberState, str]:
    """Return a member's state from its `_Server` row, with the reason if it is not serving."""
    if row is None:
        return MemberState.ABSENT, f"its server does not serve {database.value}"
    if not row.has_schema:
        return MemberState.ABSENT, "it is still joining the cluster"
    if not row.connected:
        return MemberState.DISCONNECTED, "not connected to a majority"
    if row.model == "clustered" and not row.leader:
        return MemberState.FOLLOWER, ""
    return MemberState.LEADER, ""


def is_refused(error: BaseException | None) -> bool:
    """Whether the error, or any error in its chain of causes, is "connection refused"."""
    while error is not None:
        if isinstance(error, OSError) and error.errno == errno.ECONNREFUSED:
            return True
        error = error.__cause__
    return False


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
