"""One host's member of one Raft database: obtains the file (`plan.raft.bootstrap`), then supervises the server.

This module never deletes a database file or writes into one. New files are created under another name and renamed.
"""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from ovenbird.central.databases.archives import archive_name
from ovenbird.central.databases.consistency import ConsistencyWatch, is_inconsistent
from ovenbird.central.databases.disks import is_nearly_full, is_writable, no_room
from ovenbird.central.databases.listening import Listening, listeners
from ovenbird.central.databases.server import (
    DATABASE_CREATED,
    DATABASE_FILE_DAMAGED,
    DATABASE_READY,
    ensure_compacted,
    rewrite_missing_file,
    server_spec,
)
from ovenbird.central.raft.bootstrap import probe_peer, read_file
from ovenbird.central.raft.early_election import EarlyElection
from ovenbird.central.raft.file_watch import FileWatch
from ovenbird.central.raft.lineage import LineageWatch
from ovenbird.central.raft.peer_reports import may_have_member, read_peer_reports
from ovenbird.central.raft.recovery import NewCluster, Recovery
from ovenbird.central.raft.removal import Removal
from ovenbird.central.raft.watchers import DISK_POLL_S, MemberWatch, Report
from ovenbird.model.cluster import Access, Cluster, Database, Host
from ovenbird.model.errors import Refused, Unavailable
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import MemberReport, Withheld
from ovenbird.model.reports.raft_status import RaftStatus, parse_raft_status
from ovenbird.ovsdb import Client, OvsdbError
from ovenbird.plan.raft.bootstrap import (
    Archive,
    Create,
    Join,
    Move,
    Observation,
    Peer,
    PeerResponse,
    Refuse,
    Serve,
    Wait,
    decide,
)
from ovenbird.plan.raft.election_timer import Contact, next_contact
from ovenbird.plan.raft.peer_reports import NO_FILE, Reports, member_report
from ovenbird.plan.raft.running import Action, Disk, File, LeaderInDoubt, Memory, SilentLeaderReplaced, decide_member
from ovenbird.plan.raft.running import Observation as Seen
from ovenbird.plan.repairs import policy
from ovenbird.process.agent_state import withheld
from ovenbird.process.atomic_file import rename, write_atomically
from ovenbird.process.command import CommandFailed
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.database_files import make_cluster_file, make_file
from ovenbird.process.daemons.repairs import repairs
from ovenbird.process.daemons.schemas import SCHEMAS
from ovenbird.process.daemons.supervisor import DaemonSupervisor
from ovenbird.process.system.reserve import Reserve
from ovenbird.process.system.tcp import abort_connections
from ovenbird.process.task_health import causes_of
from ovenbird.process.task_supervisor import run_apart, tolerating
from ovenbird.process.tasks import run_together

DATABASE_JOINING = "database.joining"
DATABASE_WAITING = "database.waiting"
DATABASE_MOVING = "database.moving"
DATABASE_JOIN_RETRIED = "database.join_retried"
DATABASE_FAILED = "database.failed"
DATABASE_ARCHIVED = "database.archived"
DATABASE_RECOVERED = "database.recovered"
DATABASE_NOT_RECOVERED = "database.not_recovered"
DATABASE_ELECTION_FORCED = "database.election_forced"
DATABASE_ELECTION_STARTED = "database.election_started"
DATABASE_CONNECTIONS_ABORTED = "database.connections_aborted"

POLL_S = 0.1
PEER_POLL_S = 0.15
MAX_PEER_POLL_S = 1.0
FORMER_MEMBER_TIMEOUT_S = 30.0
"""If a host's former member is not removed within this time, the host joins anyway."""

_Watchers = Mapping[str, Callable[[Report], Awaitable[None]]]
_Tasks = Mapping[str, Callable[[], Awaitable[None]]]

_log = logging.getLogger(__name__)


class _Ended(Exception):
    """Ends the watchers, because an action replaces the member's file."""

    def __init__(self, action: Action) -> None:
        super().__init__(action.value)
        self.action = action


class Member:
    """One database on this host. `ready` is set once the member belongs to a cluster that has a leader."""

    def __init__(
        self, cluster: Cluster, host: Host, database: Database, layout: Layout, client: Client | None = None
    ) -> None:
        """`client` is the agent's client of the Ovenbird database."""
        self._client = client
        self.database = database
        self.spec = server_spec(cluster, host, database, layout)
        self.ready = asyncio.Event()
        self.latest = RaftStatus()
        """The result of the last query of the server."""
        self.contact: Contact | None = None
        self._cluster = cluster
        self._host = host
        self._layout = layout
        self._file = layout.database_file(database)
        self._reserve = Reserve(self._file)
        min_probe_ms = 0 if database is Database.OVENBIRD else cluster.inactivity_probe_ms
        self.listening = Listening(
            self.spec, layout.database_run(database), listeners(cluster, host, database), min_probe_ms
        )
        self._kept = DaemonSupervisor(self.spec, before_start=self._before_start, on_up=self._apply_runtime_settings)
        self._recovery = Recovery(cluster, host, database, layout)
        self._lineage = LineageWatch(
            cluster, host, database, layout, server=self.spec, status=self.status, peer_reports=self._peer_reports
        )
        self._hosts: dict[str, str] = {}
        self.follow_hosts(cluster)
        self._removal = Removal(
            database, self.spec, self._hosts, self.status, self._peer_reports, declared=cluster.declared
        )
        self._file_watch = FileWatch(host, self._file, self._kept, self._peer_reports)
        self._consistency = ConsistencyWatch(
            host=host.name,
            database=database,
            layout=layout,
            server=self.spec,
            status=self.status,
            peer_reports=self._peer_reports,
        )
        self._watch = MemberWatch(
            cluster=lambda: self._cluster,
            host=host,
            database=database,
            file=self._file,
            server=self._kept,
            ready=self.ready,
            recovery=self._recovery,
            status=self.status,
            is_inconsistent=self._is_inconsistent,
            peer_reports=self._peer_reports,
        )
        self._election = EarlyElection(
            cluster=lambda: self._cluster,
            database=database,
            server=self._kept,
            status=self.status,
            latest=lambda: self.latest,
            is_inconsistent=self._is_inconsistent,
        )
        self._memory = Memory()

    async def run(self) -> None:
        """Obtain the file and supervise the server until cancelled. Raises `Refused` if an operator must decide."""
        watchers: _Watchers = {
            "join": self._watch.watch_join,
            "disk": self._watch.watch_disk,
            "file": self._file_watch.run,
            "consistency": self._consistency.run,
            "lineage": self._lineage.run,
            "membership": self._watch.watch_membership,
            "recovery": self._watch.watch_recovery_request,
            "leader": self._election.watch_leader,
            "restarts": self._election.watch_restarts,
        }
        tasks: _Tasks = {
            "removals": self._removal.run,
            "predecessors": partial(self._recovery.inherit_replaced, self.status, self._peer_reports),
            "reserve": self._keep_reserve,
            "ready": self._await_ready,
        }
        while True:
            await self._obtain_file()
            await (self._recover() if await self._serve(watchers, tasks) is Action.RECOVER else self._archive())

    async def leave(self) -> None:
        """Serve until the cluster has removed this member, then stop its server and archive its file.

        This is for a host that is no longer central or has a new address. Its member keeps working through the
        connections that it opens itself until the others remove it. Clients do not connect to it, so it avoids being
        the leader. A sole member is turned into a new cluster with the same content.
        """
        watchers: _Watchers = {
            "leaving": self._watch.watch_leaving,
            "membership": partial(self._watch.watch_membership, is_leaving=True),
            "lineage": self._lineage.run,
        }
        while self._file.exists():
            if await self._serve(watchers, {}) is Action.RECREATE:
                await self._recreate_cluster((await self.status()).cid, despite_quorum=True)
                break
            await self._archive()
        await self._kept.retire()  # a server that has seen its own removal cannot start again

    async def _serve(self, watchers: _Watchers, tasks: _Tasks) -> Action:
        """Supervise the server until an action replaces its file, and return that. Other failures do not end it."""
        self._memory = Memory()
        tasks = {**tasks, **{name: partial(watch, self._decide) for name, watch in watchers.items()}}
        named = {f"{self.database.short}-{name}": run for name, run in tasks.items()}
        try:
            await run_together(self._kept.run, partial(run_apart, named, until=(_Ended,)))
        except* _Ended as ended:
            action = next(cause.action for cause in causes_of(ended) if isinstance(cause, _Ended))
        return action

    async def _decide(self, seen: Seen) -> None:
        actions, self._memory = decide_member(seen, self._memory, time.monotonic())
        for action in actions:
            if action.is_final:
                if isinstance(seen, File):
                    _log.error(
                        DATABASE_FILE_DAMAGED, extra={"database": self.database.value, "error": self._kept.failure}
                    )
                raise _Ended(action)
            with suppress(OvsdbError, OSError):  # a later observation calls for it again, or a timer expires
                await self._take(action, seen)

    async def _take(self, action: Action, seen: Seen) -> None:
        about = {"database": self.database.value}
        match action:
            case Action.HOLD:
                await repairs.make(policy.MUST_NOT_VOTE, self.spec)
            case Action.REWIND:
                await self._lineage.rewind()
            case Action.REWRITE_FILE:
                await rewrite_missing_file(self.spec, self.database, self._file)
            case Action.STOP_WRITING if isinstance(seen, Disk):
                await self._stop_writing(seen.trouble)
            case Action.RETRY_JOIN if await repairs.make(policy.JOIN_STUCK, self.spec, self._memory.join_stuck_s):
                self._memory = replace(self._memory, join_stuck_s=0.0)
                _log.warning(DATABASE_JOIN_RETRIED, extra=about)
            case Action.FORCE_ELECTION if await repairs.make(policy.LEAVING_LEADER, self.spec):
                _log.warning(DATABASE_ELECTION_FORCED, extra=about)
            case Action.TRANSFER_LEADERSHIP | Action.FORCE_ELECTION:
                await self.transfer_leadership()
            case Action.STAND_FOR_ELECTION if isinstance(seen, LeaderInDoubt):
                await self._election.stand(seen.own)
                _log.warning(DATABASE_ELECTION_STARTED, extra={**about, "was": seen.own.leader or seen.own.address})
            case Action.ABORT_CONNECTIONS if isinstance(seen, SilentLeaderReplaced):
                await abort_connections(seen.address, self.database.ports - {self.database.raft_port})
                _log.info(DATABASE_CONNECTIONS_ABORTED, extra={**about, "to": seen.address})

    def follow_hosts(self, cluster: Cluster) -> None:
        """Take a configuration with other central hosts."""
        self._cluster = self._recovery.cluster = self._lineage.cluster = cluster
        self._hosts.clear()  # `Removal` shares it
        self._hosts.update({cluster.raft_remote(each, self.database): each.name for each in cluster.centrals})

    @property
    def host_count(self) -> int:
        """The number of hosts in the cluster."""
        return len(self._cluster.hosts)

    def report(self, status: RaftStatus) -> MemberReport:
        """Return this member's entry in the host report."""
        entry = member_report(status, self._hosts, self._recovery.replaced)
        if not status.sid:
            return entry
        return replace(
            entry, is_consistent=not self._is_inconsistent(status), lineage=self._lineage.reported(status.sid)
        )

    def _is_inconsistent(self, status: RaftStatus) -> bool:
        return is_inconsistent(self._layout, self.database, status.sid)

    async def _peer_reports(self) -> Reports:
        return await read_peer_reports(self._cluster, self.database, self._client)

    async def status(self) -> RaftStatus:
        """Return the server's Raft status. Raises `OvsdbError` or `OSError` if it cannot be queried."""
        if not self._file.exists() and daemon.find(self.spec) is None:
            return RaftStatus(status=NO_FILE)
        if (withheld := self._lineage.withheld_status) is not None:
            return withheld
        status = parse_raft_status(await daemon.appctl(self.spec, "cluster/status", self.database.value))
        self.latest, self.contact = status, next_contact(self.contact, status, time.monotonic())
        return status

    async def _obtain_file(self) -> None:
        peers: tuple[Peer, ...] = ()
        alike, waiting, pause_s, began = 0, "", PEER_POLL_S, time.monotonic()
        here = self._cluster.raft_remote(self._host, self.database)
        while True:
            try:
                file = await read_file(self._file)
            except CommandFailed:
                return  # starting the server reports the error, and `FileWatch` handles it
            answers = () if file is not None else await self._probe_peers()
            alike = alike + 1 if _summarize(answers) == _summarize(peers) else 1
            peers = answers
            decision = decide(
                Observation(
                    database=self.database,
                    raft_remote=here,
                    file=file,
                    permitted=self._layout.bootstrap_flag.exists(),
                    peers=peers,
                    confirmations=alike,
                    former_is_listed=time.monotonic() - began < FORMER_MEMBER_TIMEOUT_S
                    and await self._former_may_be_listed(answers),
                    may_move=self._cluster.declared,
                    others=frozenset(self._hosts) - {here},
                    is_removed=file is not None and file.raft_remote != here and await self._watch.is_removed(),
                )
            )
            match decision:
                case Serve() if not await self._is_file_replaced():
                    return
                case Create():
                    return await self.create()
                case Join(cid, remotes):
                    return await self._join(cid, remotes)
                case Move():
                    _log.warning(DATABASE_MOVING, extra={"database": self.database.value, "to": here})
                    await self.leave()
                case Archive() | Serve():
                    await self._archive()
                case Refuse(code, reason, hint):
                    withheld[self.spec.name] = Withheld(why=reason, hint=hint)
                    raise Refused(reason, code=code, subject=self.database.value, hint=hint)
                case Wait(reason) if reason != waiting:
                    _log.info(DATABASE_WAITING, extra={"database": self.database.value, "reason": reason})
                    withheld[self.spec.name], waiting = Withheld(why=reason), reason
            await asyncio.sleep(pause_s)
            pause_s = min(MAX_PEER_POLL_S, pause_s * 1.2)

    async def _is_file_replaced(self) -> bool:
        with tolerating(f"{self.database.short}-start"):
            return await self._recovery.is_file_replaced(self._file, self.spec)
        return False

    async def _former_may_be_listed(self, peers: tuple[Peer, ...]) -> bool:
        """Whether the cluster that this host would join may still list a member at its address."""
        cid = next((peer.cid for peer in peers if peer.answer is PeerResponse.CLUSTER), "")
        address = self._cluster.raft_remote(self._host, self.database)
        return bool(cid) and await may_have_member(self._cluster, self.database, cid, address, self._client)

    async def _probe_peers(self) -> tuple[Peer, ...]:
        others = [host for host in self._cluster.centrals if host.name != self._host.name]
        return tuple(await asyncio.gather(*(probe_peer(self._cluster, peer, self.database) for peer in others)))

    async def create(self, content: Path | None = None) -> None:
        """Create a single-member cluster, either empty or with the content of a standalone database."""
        await make_cluster_file(self._file, self._cluster, self._host, self.database, content or SCHEMAS[self.database])
        _log.warning(DATABASE_CREATED, extra={"database": self.database.value, "file": str(self._file)})

    async def _join(self, cid: str, remotes: tuple[str, ...]) -> None:
        here = self._cluster.raft_remote(self._host, self.database)
        await make_file(self._file, f"--cid={cid}", "join-cluster", "{file}", self.database.value, here, *remotes)
        _log.info(DATABASE_JOINING, extra={"database": self.database.value, "cid": cid, "through": remotes})

    async def _before_start(self) -> None:
        """Prepare the server's start.

        Raises `Unavailable` if the disk is not writable, because the log could not grow, or if the member must
        not vote.
        """
        if not self._file.exists():
            raise _Ended(Action.REJOIN)
        if not await asyncio.to_thread(is_writable, self._file.parent):
            full = no_room(self._file.parent)
            raise Unavailable(full.why, code="no_room", subject=self.database.value, hint=full.hint)
        await self._lineage.check_before_start()
        with tolerating(f"{self.database.short}-start", but=(_Ended,)):
            if await self._lineage.is_half_joined() and await self._watch.is_removed():
                raise _Ended(Action.REJOIN)
            await self._reserve.refill()
        if self._cluster.access is Access.BY_ROLE:
            await self.listening.prepare()

    async def _apply_runtime_settings(self) -> None:
        """Apply the runtime settings that the server loses on restart (ovsdb-server(8))."""
        with suppress(OvsdbError, OSError):
            await daemon.appctl(self.spec, "ovsdb-server/memory-trim-on-compaction", "on")

    async def _await_ready(self) -> None:
        began = time.monotonic()
        while True:
            await self._kept.up.wait()
            with suppress(OvsdbError, OSError):
                status = await self.status()
                if status.is_serving:
                    self.ready.set()
                    took_ms = round((time.monotonic() - began) * 1000)
                    _log.info(
                        DATABASE_READY, extra={"database": self.database.value, "role": status.role, "took_ms": took_ms}
                    )
                    return
            await asyncio.sleep(POLL_S)

    async def _keep_reserve(self) -> None:
        await self.ready.wait()
        while True:
            await asyncio.sleep(DISK_POLL_S)
            if not is_nearly_full(self._file.parent):
                await self._reserve.refill()

    async def transfer_leadership(self) -> bool:
        """Transfer leadership if this member is the leader and not the only member. Return whether it tried.

        Raises `OvsdbError` or `OSError` if the server cannot be queried.
        """
        status = await self.status()
        if leads := status.is_leader and len(status.members) > 1:
            await daemon.appctl(self.spec, "cluster/failure-test", "transfer-leadership")
        return leads

    async def _archive(self) -> None:
        """Archive the file of a removed member, and have it examined for changes that the cluster lacks."""
        self.ready.clear()
        self.contact = None
        if not self._file.exists():
            self._lineage.forget()
            return
        await repairs.make(policy.REJOINS, self.spec)
        archive = archive_name(self._file, "removed")
        with tolerating(f"{self.database.short}-lineage"):
            await self._lineage.hand_over(archive)
        self._lineage.forget()
        rename(self._file, archive)
        _log.warning(DATABASE_ARCHIVED, extra={"database": self.database.value, "to": str(archive)})

    async def _recover(self) -> None:
        """Create a new cluster from this member's data, unless the old cluster has regained quorum."""
        status = await self.status()
        despite_quorum = self._recovery.is_requested_despite_quorum(status.sid)
        try:
            if despite_quorum or not status.is_serving:
                await self._recreate_cluster(status.cid, despite_quorum=despite_quorum)
        except CommandFailed as error:
            _log.error(DATABASE_NOT_RECOVERED, extra={"database": self.database.value, "error": str(error)})
            write_atomically(self._layout.recovery_failure(self.database), error.evidence)
        self._recovery.request_file.unlink()

    async def _recreate_cluster(self, cid: str, *, despite_quorum: bool) -> None:
        """Create a single-member cluster from this member's copy of cluster `cid`, before its server is stopped."""
        await ensure_compacted(self.spec, self.database)
        with closing(NewCluster(self._cluster, self._host, self.database, self._file)) as new:
            await new.update()
            with suppress(OvsdbError, OSError):
                if not despite_quorum and (await self.status()).is_serving:
                    return
            await daemon.stop(self.spec)
            await new.update()
            self._recovery.record_replaced(cid, new.end)
            archive_name(self._file, "replaced").hardlink_to(self._file)
            rename(new.file, self._file)
        _log.warning(DATABASE_RECOVERED, extra={"database": self.database.value, "was": cid})

    async def _stop_writing(self, why: str) -> None:
        """Kill a member that cannot write its log, or soon will not. It restarts once its disk is writable.

        OVS 3.1.0 never recovers from a failed write. A leader stays "failed" and still considers itself the leader. A
        follower reports itself healthy and records commits of entries that it never wrote, after which its log cannot
        be opened ("advances commit index to N but last log index is N-1"). So the server must stop before the disk is
        full. Until then it writes into the reserved blocks.
        """
        _log.error(DATABASE_FAILED, extra={"database": self.database.value, "file": str(self._file), "why": why})
        withheld[self.spec.name] = no_room(self._file.parent)
        await repairs.make(policy.CANNOT_WRITE, self.spec)


def _summarize(peers: tuple[Peer, ...]) -> list[tuple[str, PeerResponse, str]]:
    return [(peer.name, peer.answer, peer.cid) for peer in peers]
