"""Health rules for the databases: quorum, based on the actual Raft membership, and the state of each member. Pure."""

from collections.abc import Iterable, Iterator, Mapping

from ovenbird.model.cluster import Database
from ovenbird.model.layout import Layout
from ovenbird.model.records.losses import Loss
from ovenbird.model.reports.facts import DISK_STALLED, DIVERGED, MemberReport
from ovenbird.plan.northbound.settings import kept_settings
from ovenbird.plan.northbound.view import ActualRow, NbIndex
from ovenbird.plan.raft.peer_reports import LONG_LOG
from ovenbird.plan.raft.quorum import majority
from ovenbird.plan.status.observation import DatabaseView, Member, MemberState, Snapshot
from ovenbird.plan.status.reason import Note, Reason, Remedy, StatusFinding, because, degraded, down, unknown, warning
from ovenbird.plan.status.rule import Rule
from ovenbird.plan.status.rules.active_backup import replica_rules

RUNNING_STATES = (MemberState.LEADER, MemberState.FOLLOWER, MemberState.DISCONNECTED)
ANSWERED_S = 1.0
"""A term that is this recent was read while the probe was waiting."""
LATE_S = 0.5
"""Half the time that a member has to respond."""


def is_overloaded(snapshot: Snapshot) -> bool:
    """Whether the observer's own slowness may be why members did not respond."""
    return snapshot.late_s >= LATE_S and any(view.members_in(MemberState.UNKNOWN) for view in snapshot.databases)


def database_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Check each database and its disks."""
    for database in snapshot.databases:
        if database.is_active_backup:
            yield from replica_rules(database, snapshot.observer)
            continue
        yield from _quorum(database, snapshot.observer)
        yield from _members(database, is_overloaded=is_overloaded(snapshot))
        if not _is_split(database):  # the members of the other cluster look like lost ones
            yield from _stale_members(database)
        yield from _consistency(database)
        yield from _withdrawn(database)
    yield from _two_members(snapshot)
    for disk in snapshot.disks:
        message = f"the database disk on {disk.host} ({disk.directory}) has a problem: {disk.trouble}"
        if disk.trouble == DISK_STALLED:
            hint = (
                f"On {disk.host}, run `dmesg`, and repair or thaw its storage; a restart of the servers does not help"
            )
            yield degraded(Rule.DATABASE_DISK_STALLED, disk.host, message, Remedy(hint)).on(disk.host)
            continue
        hint = (
            "the databases stop before the disk is full and restart when space is freed; a slow disk delays "
            "every change"
        )
        yield degraded(Rule.DATABASE_DISK, disk.host, message, Note(hint)).on(disk.host)


def lost_change_warnings(losses: Iterable[Loss]) -> Iterator[StatusFinding]:
    """Yield the losses of changes that no operator has acknowledged."""
    for loss in losses:
        yield warning("database.changes_lost", loss.database, loss.summary, Remedy(loss.hint))


def log_warnings(reports: Mapping[str, Mapping[str, MemberReport]]) -> Iterator[StatusFinding]:
    """Yield a warning for each log that is too long. `reports` is keyed by host and database."""
    for host, members in sorted(reports.items()):
        for database in Database:
            if members.get(database.short, MemberReport()).has_long_log:
                message = f"the {database.short} log on {host} has more than {LONG_LOG:,} entries"
                command = f"ovs-appctl -t {Layout().database_run(database)}.ctl ovsdb-server/compact"
                hint = f"run `{command}` on that host to compact it, or to see why compaction fails"
                yield warning("database.long_log", database.short, message, Remedy(hint, command, host))


def setting_warnings(rows: Iterable[ActualRow], index: NbIndex) -> list[StatusFinding]:
    """Return a warning for each setting in these rows of NB that was kept although it is not Ovenbird's."""
    settings, more = kept_settings(rows, index)
    warnings = []
    for setting in settings:
        message = f"{setting.owner} has a setting in NB that is not Ovenbird's: {setting.text}"
        undo = Remedy.ending_in("if it is not intended, run", setting.command)
        warnings.append(warning("database.foreign_setting", setting.owner, message, undo))
    if more:
        message = f"declared objects have {more} more settings in NB that are not Ovenbird's"
        warnings.append(warning("database.foreign_setting", Database.NB.short, message))
    return warnings


def _two_members(snapshot: Snapshot) -> Iterator[Reason]:
    """Two Raft members fail twice as often as one, and tolerate no failure either."""
    view = next(iter(snapshot.databases), None)
    if view is not None and not view.is_active_backup and len(view.members) == 2:
        message = f"the databases have two Raft members ({_hosts(view.members)}): if either fails, quorum is lost"
        hint = "Add a third central host with `ovenbird host add NAME`, or run `ovenbird db convert active-backup`"
        yield degraded(Rule.DATABASE_TWO_MEMBERS, "databases", message, Remedy(hint)).on(*_names(view.members))


def _quorum(database: DatabaseView, observer: str) -> Iterator[Reason]:
    name, voters = database.name, database.voters
    connected = database.members_in(MemberState.LEADER, MemberState.FOLLOWER)
    disconnected = database.members_in(MemberState.DISCONNECTED)
    lost = [one for one in voters if one.state not in (MemberState.LEADER, MemberState.FOLLOWER, MemberState.UNKNOWN)]
    unresponsive = [one for one in voters if one.state is MemberState.UNKNOWN]
    leaders = database.members_in(MemberState.LEADER)
    if not connected and len(voters) - len(lost) < database.quorum:
        yield down(
            Rule.DATABASE_NO_QUORUM, name, f"{name} has no quorum: {_states(lost)}", Remedy(quorum_hint(database))
        ).on(*_names(lost))
    elif not connected and disconnected and unresponsive:
        yield down(
            Rule.DATABASE_CUT_OFF,
            name,
            f"{name} has no quorum as seen from {observer}: {_states(disconnected)}; no response from "
            f"{_hosts(unresponsive)}",
            Remedy(
                f"{quorum_hint(database)}; if only {observer} is partitioned, check the status on another central host"
            ),
        ).on(observer, *_names(disconnected), *_names(unresponsive))
    elif connected and not leaders and not unresponsive and all(one.state is not MemberState.LEADER for one in voters):
        yield degraded(Rule.DATABASE_NO_LEADER, name, f"{name} has no leader: an election is in progress")
    if len(leaders) > 1:
        former = min(leaders, key=lambda one: one.term or 0).host
        lead = "The old leader cannot commit and steps down automatically; if not, run"
        remedy = Remedy.ending_in(lead, f"ovenbird db restart {former}")
        message = f"{name}: {_hosts(leaders)} each claim to be the leader"
        yield degraded(Rule.DATABASE_TWO_LEADERS, name, message, remedy).on(*_names(leaders))
    if _is_split(database):
        ids = ", ".join(f"{member.host} {member.cid[:8]}" for member in database.members if member.cid)
        yield degraded(
            Rule.DATABASE_TWO_CLUSTERS,
            name,
            f"split brain: the members of {name} belong to different Raft clusters: {ids}",
            Remedy(
                "On each host of the wrong cluster, run `systemctl stop ovenbird 'ovenbird-*_db.service'`, move the "
                f"database file and /var/lib/ovenbird/replaced-{name}.cids away, and run `systemctl start ovenbird`; "
                "the host then joins the other cluster"
            ),
        ).on(*(member.host for member in database.members if member.cid))


def _is_split(database: DatabaseView) -> bool:
    return len({member.cid for member in database.members if member.cid}) > 1


def quorum_hint(database: DatabaseView) -> str:
    """Return the hint for restoring quorum. It asks to bring back only hosts that are down."""
    running = [one for one in database.voters if one.state in RUNNING_STATES]
    off = [one for one in database.voters if one.state in (MemberState.ABSENT, MemberState.UNKNOWN)]
    off = [one for one in off if one.host not in database.withdrawn]
    short = database.quorum - len(running)
    needed = f"quorum needs {database.quorum} of {len(database.voters)} members, {len(running)} running"
    if short <= 0:
        return f"{_hosts(running)} are running but cannot reach each other: check the network between them"
    if len(off) < short:
        where = f" on {running[0].host}" if running else " on a surviving central host"
        return f"{needed}, and too few of the others can return: run `ovenbird db recover`{where}"
    if len(off) == short:
        return f"bring back {_hosts(off)}: {needed}"
    return f"bring back {'one' if short == 1 else short} of these hosts: {_hosts(off)}"


def _members(database: DatabaseView, *, is_overloaded: bool) -> Iterator[Reason]:
    if not database.members_in(MemberState.LEADER, MemberState.FOLLOWER) and database.members_in(
        MemberState.DISCONNECTED
    ):
        return  # the quorum rule has already reported these members
    name = database.name
    serving = {one.cid for one in database.members_in(MemberState.LEADER, MemberState.FOLLOWER)}
    others = {one.cid for one in database.members if one.cid} - serving if _is_split(database) else set()
    for member in database.members_in(MemberState.DISCONNECTED, MemberState.ABSENT):
        # The network is not why a member of another cluster is disconnected.
        if member.host in database.withdrawn or member.cid in others:
            continue
        yield degraded(Rule.DATABASE_MEMBER_MISSING, name, f"{name}: {_states([member])}", _member_remedy(member)).on(
            member.host
        )
    for member in database.members_in(MemberState.UNKNOWN):
        yield unknown(
            Rule.DATABASE_MEMBER_UNKNOWN,
            name,
            f"{name}: no response from {member.host}{because(member.why)}",
            Note() if is_overloaded else _member_remedy(member),
        ).on(member.host)


def _member_remedy(member: Member) -> Remedy:
    """Return the remedy for a failed member. It names no database, so that all three merge into one diagnosis."""
    host = member.host
    if member.state is MemberState.ABSENT:
        purpose = "to start the member; if that fails, see `journalctl -u ovenbird`"
        return Remedy.run(host, "systemctl start ovenbird", purpose)
    if member.state is MemberState.DISCONNECTED:
        ports = ", ".join(str(database.raft_port) for database in Database)
        return Remedy(
            f"Allow TCP ports {ports} between {host} and the other central hosts, then verify with `ovenbird db "
            "members`"
        )
    # With the userspace datapath, a rule for the NIC no longer matches once the address has moved to a bridge.
    firewall = "check that its firewall accepts the database ports on the interface that has its address"
    if member.term_age_s is not None and member.term_age_s <= ANSWERED_S:
        return Remedy(f"The server on {host} still answers its own agent: {firewall}, and the load there with `top`")
    lead = f"If {host} is up, {firewall}. If it does, and {host} is not overloaded, its server is hung: run"
    return Remedy.ending_in(lead, "systemctl restart 'ovenbird-*_db.service'", host)


def stale_member_remedy(member: Member) -> Remedy:
    """Return how to take a stale member out of the Raft configuration."""
    if member.state is MemberState.GONE:
        # Use the server ID: after the automatic removal, the host name would refer to the live member.
        lead = "With quorum it is removed automatically within seconds; if not, run"
        return Remedy.ending_in(lead, f"ovenbird host remove {member.sid}")
    command = f"ovenbird host remove {member.host}"
    hint = f"Run `{command}` to remove that member"
    if member.state in (MemberState.LEADER, MemberState.FOLLOWER):
        unless = "unless another central host lists its host as central: this one may have missed the change"
        return Remedy(f"{hint}, {unless}")
    return Remedy(hint, command)


def _stale_members(database: DatabaseView) -> Iterator[Reason]:
    """Report members that are still in the Raft configuration but should not be."""
    name, size = database.name, len(database.voters)
    counts = f"{name} has {size} members, so quorum needs {majority(size)}"
    for one in database.stale_members:
        remedy = stale_member_remedy(one)
        if one.state is MemberState.GONE:
            message = f"{counts}: the former member {one.sid} on {one.host} is permanently lost"
            yield degraded(Rule.DATABASE_MEMBER_GONE, name, message, remedy).on(one.host)
        else:
            message = f"{counts}: the member at {one.remote} is not a central host of this cluster ({one.state.value})"
            yield degraded(Rule.DATABASE_MEMBER_UNDECLARED, name, message, remedy).on(one.host)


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
        hint = "The member is replaced automatically within a minute; if not, run `ovenbird db recover` to see why"
    else:
        where = others[0].host if others else "a central host"
        hint = f"Too few consistent members remain to replace it: run `ovenbird db recover --inconsistent` on {where}"
    leads = any(one.host in database.inconsistent for one in database.members_in(MemberState.LEADER))
    message = f"{name} on {hosts} is inconsistent: it failed to apply a change and rejects writes"
    yield (down if leads else degraded)(Rule.DATABASE_INCONSISTENT, name, message, Remedy(hint)).on(
        *database.inconsistent
    )


def _withdrawn(database: DatabaseView) -> Iterator[Reason]:
    name = database.name
    hint = "The member is replaced automatically once the others have quorum; see `ovenbird docs revert-host`"
    for host, fault in sorted(database.withdrawn.items()):
        if fault == DIVERGED:
            message = f"{name} on {host} has diverged: it has applied changes that the leader does not have"
            yield degraded(Rule.DATABASE_DIVERGED, name, message, Remedy(hint)).on(host)
        else:
            message = f"{name} on {host} is outdated: its file is older than its last run, so it must not vote"
            yield degraded(Rule.DATABASE_OUTDATED, name, message, Remedy(hint)).on(host)


def _names(members: Iterable[Member]) -> list[str]:
    return [member.host for member in members]


def _hosts(members: Iterable[Member]) -> str:
    return ", ".join(_names(members))


def _states(members: list[Member]) -> str:
    return ", ".join(f"{member.host} is {_state(member)}{because(member.why)}" for member in members)


def _state(member: Member) -> str:
    return "permanently lost" if member.state is MemberState.GONE else member.state.value
