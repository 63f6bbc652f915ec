"""One host's member of one Raft database: obtains the file (`plan.raft.bootstrap`), then supervises the server.

This module never deletes a database file or writes into one. New files are created under another name and renamed.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from ovenbird.central.databases.archives import archive_name
from ovenbird.central.databases.consistency import ConsistencyWatch, Inconsistent, is_inconsistent
from ovenbird.central.databases.disks import is_nearly_full, is_writable, no_room
from ovenbird.central.databases.listening import Listening, listeners
from ovenbird.central.databases.server import ensure_compacted, server_spec
from ovenbird.central.raft.bootstrap import other_leader, probe_peer, read_file
from ovenbird.central.raft.file_watch import Damaged, FileWatch
from ovenbird.central.raft.lineage import LineageWatch, Withdrawn
from ovenbird.central.raft.log import header_value
from ovenbird.central.raft.peer_reports import may_have_member, read_peer_reports
from ovenbird.central.raft.recovery import NewCluster, Recovery, RecoveryRequested
from ovenbird.central.raft.removal import Removal
from ovenbird.model.cluster import Access, Cluster, Database, Host
from ovenbird.model.errors import OvenbirdError, Refused, Unavailable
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
from ovenbird.plan.raft.peer_reports import NO_FILE, Reports, is_listed, member_report
from ovenbird.plan.raft.quorum import fellow_members
from ovenbird.plan.repairs import policy
from ovenbird.process.agent_state import withheld
from ovenbird.process.atomic_file import rename, write_atomically
from ovenbird.process.command import CommandFailed
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.database_files import make_cluster_file, make_file
from ovenbird.process.daemons.repairs import repairs
from ovenbird.process.daemons.schemas import SCHEMAS
from ovenbird.process.daemons.supervisor import DaemonSupervisor
from ovenbird.process.procfs import main_ticks
from ovenbird.process.system.reserve import Reserve
from ovenbird.process.task_supervisor import run_apart, tolerating
from ovenbird.process.tasks import run_together
from ovenbird.process.waiting import wait_event

DATABASE_CREATED = "database.created"
DATABASE_JOINING = "database.joining"
DATABASE_WAITING = "database.waiting"
DATABASE_MOVING = "database.moving"
DATABASE_READY = "database.ready"
DATABASE_JOIN_RETRIED = "database.join_retried"
DATABASE_FAILED = "database.failed"
DATABASE_ARCHIVED = "database.archived"
DATABASE_RECOVERED = "database.recovered"
DATABASE_NOT_RECOVERED = "database.not_recovered"
DATABASE_ELECTION_FORCED = "database.election_forced"

POLL_S = 0.1
PEER_POLL_S = 0.15
MAX_PEER_POLL_S = 1.0
JOIN_POLL_S = 1.0
IDLE_TICKS = 10
"""A server that only answers its agent uses less CPU time between two polls."""
FORMER_MEMBER_TIMEOUT_S = 30.0
"""If a host's former member is not removed within this time, the host joins anyway."""
REMOVED_POLL_S = 5.0
REMOVED_CONFIRMATIONS = 3
"""Consecutive checks in which the leader must not list this member before its file is archived."""
LEAVING_CONFIRM_S = 0.5
"""The interval of those checks for a member that expects its removal."""
AFTER_START_S = 60.0
"""For this long after its start, a member checks whether its cluster was replaced; later only without quorum."""
LEAVE_POLL_S = 0.3
MAX_TRANSFERS = 2
"""Leadership transfers that a leaving member tries. If it is elected again, its server is killed and restarted."""
DISK_POLL_S = 0.2
FAILURE_POLL_S = 1.0
"""Polling the server is the most expensive check, and with reserved blocks a write fails only if the disk does."""

_log = logging.getLogger(__name__)


class _Rejoin(Exception):
    """The host must rejoin as a new member: its file is lost, or the cluster has removed it."""


class _SoleMember(Exception):
    """The member must change its address but is the only member, so no other would keep the data while it rejoins."""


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
        self.counted: frozenset[str] = frozenset()
        """Raft addresses of all members, from this member's latest status."""
        self.contact: Contact | None = None
        self.is_candidate = False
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
        self._file_watch = FileWatch(host, database, self._file, self._kept, self._peer_reports)
        self._consistency = ConsistencyWatch(
            host=host.name,
            database=database,
            layout=layout,
            server=self.spec,
            status=self.status,
            transfer_leadership=self.transfer_leadership,
            peer_reports=self._peer_reports,
        )

    async def run(self) -> None:
        """Obtain the file and supervise the server until cancelled. Raises `Refused` if an operator must decide."""
        while True:
            await self._obtain_file()
            try:
                await self._serve(
                    join=self._watch_join,
                    disk=self._watch_failure,
                    file=self._file_watch.run,
                    consistency=self._consistency.run,
                    lineage=self._lineage.run,
                    membership=self._watch_removed,
                    removals=self._removal.run,
                    recovery=self._recovery.watch_request,
                    predecessors=partial(self._recovery.inherit_replaced, self.status, self._peer_reports),
                )
            except* (_Rejoin, Damaged, Inconsistent, Withdrawn):
                await self._archive()
            except* RecoveryRequested:
                await self._recover()

    async def leave(self) -> None:
        """Serve until the cluster has removed this member, then stop its server and archive its file.

        This is for a host that is no longer central or has a new address. Its member keeps working through the
        connections that it opens itself until the others remove it. Clients do not connect to it, so it avoids being
        the leader. A sole member is turned into a new cluster with the same content.
        """
        is_alone = False
        while self._file.exists() and not is_alone:
            try:
                await self._serve(
                    is_leaving=True,
                    leaving=self._watch_leaving,
                    successor=self._check_cluster_replaced,
                    membership=partial(self._watch_removed, is_leaving=True),
                    lineage=self._lineage.run,
                )
            except* (_Rejoin, Withdrawn):
                await self._archive()
            except* _SoleMember:
                await self._recreate_cluster((await self.status()).cid, despite_quorum=True)
                is_alone = True
        await self._kept.retire()  # a server that has seen its own removal cannot start again

    async def _serve(self, *, is_leaving: bool = False, **watchers: Callable[[], Awaitable[None]]) -> None:
        """Supervise the server until a watcher finds that its file must be replaced. Other failures do not end it."""
        named = {f"{self.database.short}-{name}": run for name, run in watchers.items()}
        findings = (_Rejoin, _SoleMember, Damaged, Inconsistent, Withdrawn, RecoveryRequested)
        loops = (self._kept.run, partial(run_apart, named, until=findings))
        await run_together(*loops, *(() if is_leaving else (self._await_ready,)))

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
        self.counted = frozenset(one.address for one in status.members)
        self.contact = next_contact(self.contact, status, time.monotonic())
        self.is_candidate = status.role == "candidate"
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
                    is_removed=file is not None and file.raft_remote != here and await self._is_removed(),
                )
            )
            match decision:
                case Serve() if not await self._is_file_replaced():
                    return
                case Create():
                    return await self._create_first()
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

    async def _create_first(self) -> None:
        adopted = self._layout.initial_content(self.database)  # from an adoption that an older version began
        await self.create(adopted if adopted.exists() else None)
        adopted.unlink(missing_ok=True)  # a later cluster on this host must not begin with it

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
            raise _Rejoin
        if not await asyncio.to_thread(is_writable, self._file.parent):
            full = no_room(self._file.parent)
            raise Unavailable(full.why, code="no_room", subject=self.database.value, hint=full.hint)
        await self._lineage.check_before_start()
        with tolerating(f"{self.database.short}-start", but=(_Rejoin,)):
            if await self._lineage.is_half_joined() and await self._is_removed():
                raise _Rejoin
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

    async def _watch_join(self) -> None:
        """Restart a server whose join is stuck, as it can be in OVS 3.1.0 (fixed by af5a99737 in 3.1.5).

        A large snapshot first keeps the leader from responding, and then this server working.
        """
        stuck_s, ticks = 0.0, 0
        while not await wait_event(self.ready, JOIN_POLL_S):
            before, ticks = ticks, sum(map(main_ticks, self.spec.pids()))
            with suppress(OvsdbError, OSError):
                status = await self.status()
                if status.status != "joining cluster" or ticks - before > IDLE_TICKS:
                    stuck_s = 0.0
                elif await other_leader(self._cluster, self._host, self.database, status.cid):
                    stuck_s += JOIN_POLL_S
                    if await repairs.make(policy.JOIN_STUCK, self.spec, stuck_s):
                        stuck_s = 0.0
                        _log.warning(DATABASE_JOIN_RETRIED, extra={"database": self.database.value, "sid": status.sid})

    async def _watch_removed(self, *, is_leaving: bool = False) -> None:
        """Raise `_Rejoin` once the cluster was replaced, or its leader has not listed this member for some time."""
        times, began_s = 0, time.monotonic()
        while times < REMOVED_CONFIRMATIONS:
            await asyncio.sleep(LEAVING_CONFIRM_S if times and is_leaving else REMOVED_POLL_S)
            if await self._is_cluster_replaced(is_new=time.monotonic() < began_s + AFTER_START_S):
                break
            is_out = await self._is_out_of_cluster(is_leaving=is_leaving)
            times = times + 1 if is_out and await self._is_removed() else 0
        raise _Rejoin

    async def _check_cluster_replaced(self) -> None:
        """Raise `_Rejoin` if the cluster was replaced. Checks at once, before the others block this host's address."""
        await self._kept.up.wait()
        if await self._is_cluster_replaced(is_new=True):
            raise _Rejoin

    async def _watch_leaving(self) -> None:
        """Raise `_Rejoin` once the cluster has removed this member. Until then, transfer leadership away.

        OVS 3.1.0 transfers leadership to the first other member in its table, also on a clean shutdown. Two leaving
        members can therefore pass it back and forth forever, and only an election gives it to a third member.
        """
        passed = 0
        while True:
            await self._kept.up.wait()
            with suppress(OvsdbError, OSError):
                if await self._has_left():
                    raise _Rejoin
                status = await self.status()
                if len(status.members) == 1:
                    if self._cluster.centrals == (self._host,):
                        raise _SoleMember
                elif (
                    status.is_leader
                    and passed >= MAX_TRANSFERS
                    and await repairs.make(policy.LEAVING_LEADER, self.spec)
                ):
                    _log.warning(DATABASE_ELECTION_FORCED, extra={"database": self.database.value})
                elif status.is_leader:
                    passed += await self.transfer_leadership()
            await asyncio.sleep(LEAVE_POLL_S)

    async def transfer_leadership(self) -> bool:
        """Transfer leadership if this member is the leader and not the only member. Return whether it tried.

        Raises `OvsdbError` or `OSError` if the server cannot be queried.
        """
        status = await self.status()
        if leads := status.is_leader and len(status.members) > 1:
            await daemon.appctl(self.spec, "cluster/failure-test", "transfer-leadership")
        return leads

    async def _is_cluster_replaced(self, *, is_new: bool) -> bool:
        """Whether a recovery has replaced this member's cluster. A healthy member checks only after it starts."""
        with suppress(OvsdbError, OSError):
            status = await self.status()
            if status.cid and (is_new or not status.is_serving or self._is_inconsistent(status)):
                return await self._recovery.is_replaced(status.cid, besides=fellow_members(status))
        return False

    async def _is_out_of_cluster(self, *, is_leaving: bool) -> bool:
        """Whether this member is disconnected, has left, or cannot start.

        One that is still joining counts only if it is to leave, because the cluster then blocks its address.
        """
        with suppress(OvsdbError, OSError):
            status = await self.status()
            return not status.is_serving and (is_leaving or status.status != "joining cluster")
        with suppress(OvsdbError, OSError):
            return await self._has_left()
        return not self._kept.up.is_set()

    async def _has_left(self) -> bool:
        """Whether the server has seen its removal, and runs on without the database. Raises `OvsdbError`, `OSError`."""
        return self.database.value not in (await daemon.appctl(self.spec, "ovsdb-server/list-dbs")).split()

    async def _is_removed(self) -> bool:
        """Whether the leader no longer lists this member. False if the file cannot be read."""
        try:
            cid = await header_value(self._file, "cluster_id")
            sid = await header_value(self._file, "server_id")
        except OvenbirdError:
            return False
        return is_listed(await self._peer_reports(), cid, sid=sid) is False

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

    async def _watch_failure(self) -> None:
        """Kill a member that cannot write its log, or soon will not. It restarts once its disk is writable.

        OVS 3.1.0 never recovers from a failed write. A leader stays "failed" and still considers itself the leader. A
        follower reports itself healthy and records commits of entries that it never wrote, after which its log cannot
        be opened ("advances commit index to N but last log index is N-1"). So the server must stop before the disk is
        full. Until then it writes into the reserved blocks.
        """
        await self.ready.wait()
        asked_s = 0.0
        while True:
            await asyncio.sleep(DISK_POLL_S)
            why = "the disk is nearly full" if is_nearly_full(self._file.parent) else ""
            if not why:
                await self._reserve.refill()
            if not why and time.monotonic() - asked_s >= FAILURE_POLL_S:
                asked_s = time.monotonic()
                with suppress(OvsdbError, OSError):
                    why = "a write failed" if (await self.status()).status == "failed" else ""
            if why and self._kept.up.is_set():
                extra = {"database": self.database.value, "file": str(self._file), "why": why}
                _log.error(DATABASE_FAILED, extra=extra)
                withheld[self.spec.name] = no_room(self._file.parent)
                await repairs.make(policy.CANNOT_WRITE, self.spec)


def _summarize(peers: tuple[Peer, ...]) -> list[tuple[str, PeerResponse, str]]:
    return [(peer.name, peer.answer, peer.cid) for peer in peers]
