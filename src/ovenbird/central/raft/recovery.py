"""Disaster recovery of a database that has permanently lost quorum.

One host creates a new cluster from its copy, and the other hosts abandon the old cluster. The request is a file, so
that it survives an agent restart. The IDs of replaced clusters are published in the host report. `plan.raft.recovery`
decides what may be recovered. This module must never delete a database file.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Collection, Set
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from ovenbird.central.databases.consistency import is_inconsistent
from ovenbird.central.databases.probes import local_raft_statuses
from ovenbird.central.databases.server import standalone_copy
from ovenbird.central.raft.bootstrap import probe_peer
from ovenbird.central.raft.log import header_value, read_log
from ovenbird.central.raft.peer_reports import read_peer_reports, replaced_clusters
from ovenbird.central.raft.resync import write_scratch
from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import MemberReport
from ovenbird.model.reports.raft_status import RaftStatus
from ovenbird.ovsdb import Client, DeadlineExceeded, OvsdbError, Transaction, TransactionError, probe_server
from ovenbird.plan.raft.bootstrap import PeerResponse
from ovenbird.plan.raft.election_timer import MAX_TIMER_MS
from ovenbird.plan.raft.peer_reports import INCONSISTENT, Reports, predecessors
from ovenbird.plan.raft.recovery import DatabaseCopies, MemberCopy, is_conclusive
from ovenbird.process.atomic_file import write_atomically
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.daemon import DaemonSpec
from ovenbird.process.daemons.database_files import make_cluster_file
from ovenbird.process.progress import database_workers, idle_timeout, show_progress
from ovenbird.process.system.keys import tls_of

PROBE_S = 2.0
SETTLED_S = 10.0
SETTLED_TIMERS = 3
"""A leader without a majority steps down within two election timers, and says so when its first election fails."""
WRITE_S = 5.0
CHECK_INTERVAL_S = 1.0
INHERIT_INTERVAL_S = 5.0


async def survey(cluster: Cluster) -> tuple[DatabaseCopies, ...]:
    """Probe the members of all databases."""

    async def ask(database: Database, host: Host) -> MemberCopy:
        try:
            remote = cluster.remote(host.address, database)
            rows = await probe_server(remote, tls=tls_of(cluster), timeout_s=PROBE_S)
        except OvsdbError, OSError:
            return MemberCopy(host=host.name)
        row = next((row for row in rows if row.name == database.value and row.has_schema), None)
        if row is None:
            return MemberCopy(host=host.name)
        return MemberCopy(
            host=host.name, answers=True, has_majority=row.connected, sid=row.sid or "", index=row.index or 0
        )

    async def copies(database: Database) -> DatabaseCopies:
        members = await asyncio.gather(*(ask(database, host) for host in cluster.centrals))
        return DatabaseCopies(database, tuple(members))

    return tuple(await asyncio.gather(*map(copies, Database)))


async def settled_survey(
    cluster: Cluster, host: str, gone: Collection[str], layout: Layout
) -> tuple[DatabaseCopies, ...]:
    """Repeat the survey while an election may still succeed, or this host's servers load their files."""

    async def repeat(found: tuple[DatabaseCopies, ...], idle_s: float) -> tuple[DatabaseCopies, ...]:
        with suppress(TimeoutError):
            async with idle_timeout(idle_s, database_workers(layout)):
                while not is_conclusive(host, gone, found):
                    await asyncio.sleep(CHECK_INTERVAL_S / 2)
                    found = await survey(cluster)
        return found

    found = await repeat(await survey(cluster), SETTLED_S)
    if unsettled := [each.database for each in found if not each.is_settled]:
        own = await local_raft_statuses(layout)
        timer_ms = max(own[each].election_timer_ms if each in own else MAX_TIMER_MS for each in unsettled)
        wait_s = SETTLED_S + SETTLED_TIMERS * timer_ms / 1000
        show_progress(f"{unsettled[0].short} has not noticed a loss of quorum yet; that can take {wait_s:.0f} s")
        found = await repeat(found, wait_s)
    return found


async def with_consistency(cluster: Cluster, layout: Layout, copies: DatabaseCopies) -> DatabaseCopies:
    """Return the copies of a database that has quorum, with the members known to be inconsistent flagged."""
    if copies.is_lost:
        return copies
    reports = await read_peer_reports(cluster, copies.database)
    own = [copy for copy in copies.members if is_inconsistent(layout, copies.database, copy.sid)]

    async def marked(host: Host, copy: MemberCopy) -> MemberCopy:
        report = reports.get(host.name, MemberReport())
        found = copy in own or (report.sid == copy.sid and report.is_consistent is False)
        # Hosts report through the Ovenbird database, so there are no reports while it rejects writes.
        if not found and not reports and copy.has_majority and copies.database is Database.OVENBIRD:
            found = await _refuses_writes(cluster, host, silence_counts=bool(own))
        return replace(copy, is_inconsistent=found)

    return replace(
        copies, members=tuple(await asyncio.gather(*map(marked, cluster.centrals, copies.members, strict=True)))
    )


async def _refuses_writes(cluster: Cluster, host: Host, *, silence_counts: bool) -> bool:
    """Whether a host's member of the Ovenbird database is inconsistent. Remotely, only a write can detect that.

    While the skipped change is the last entry in its log, the member does not respond to writes at all.
    """
    remote = cluster.central_remotes(Database.OVENBIRD)[cluster.centrals.index(host)]
    txn = Transaction("ovenbird db recover: test write")
    try:
        async with Client(Database.OVENBIRD.value, [remote], tls=tls_of(cluster), leader_only=False) as client:
            await client.wait_connected(timeout_s=PROBE_S)
            write_scratch(txn, client.schema, Database.OVENBIRD, str(time.time_ns()))
            with suppress(DeadlineExceeded):
                await client.transact(txn, timeout_s=WRITE_S)
                return False
            return silence_counts
    except (OvsdbError, OSError) as error:
        return isinstance(error, TransactionError) and INCONSISTENT in error.details


def request_recovery(layout: Layout, copies: DatabaseCopies, host: str) -> None:
    """Ask this host's agent to create a new cluster from its copy.

    If the old cluster still has quorum, the request contains the server ID of this host's member.
    """
    layout.recovery_failure(copies.database).unlink(missing_ok=True)
    write_atomically(layout.recovery_request(copies.database), "" if copies.is_lost else copies.member_on(host).sid)


class NewCluster:
    """The file of a single-member cluster that has the content of a member, and is to replace it."""

    def __init__(self, cluster: Cluster, host: Host, database: Database, member: Path) -> None:
        self._where, self._member = (cluster, host, database), member
        self.file = member.with_suffix(".recovered")
        self.end = 0
        """The index of the member's last entry."""
        self._built_from: object = None

    async def update(self) -> None:
        """Build the file, unless the member's log is as it was at the last call. Raises `CommandFailed`."""
        log = await read_log(self._member)
        if (position := (log.lineage, tuple(log.uncommitted))) != self._built_from:
            await make_cluster_file(self.file, *self._where, await standalone_copy(self._member))
            self._built_from, self.end = position, log.end

    def close(self) -> None:
        """Delete what has not been put in place."""
        for file in (self.file, self._member.with_suffix(".copy")):
            file.unlink(missing_ok=True)


class Recovery:
    """The recovery state of one database on this host."""

    def __init__(self, cluster: Cluster, host: Host, database: Database, layout: Layout) -> None:
        self.cluster = cluster
        self._host = host
        self._database = database
        self.request_file = layout.recovery_request(database)
        self._replaced = layout.replaced_clusters(database)

    @property
    def replaced(self) -> tuple[str, ...]:
        """IDs of the clusters that a recovery, on this or another host, has replaced with this member's cluster."""
        return tuple(self._replaced.read_text(encoding="ascii").split()) if self._replaced.exists() else ()

    def is_requested_despite_quorum(self, sid: str) -> bool:
        """Whether the request applies even though this member has quorum, because too few members are consistent."""
        return self.request_file.read_text(encoding="ascii") == sid

    def record_replaced(self, cid: str, index: int) -> None:
        """Record that this host replaces cluster `cid` with a new one, which has its entries up to `index`."""
        self._record({cid, f"{cid}@{index}"})

    async def inherit_replaced(
        self, status: Callable[[], Awaitable[RaftStatus]], peer_reports: Callable[[], Awaitable[Reports]]
    ) -> None:
        """Copy the other members' records until all have reported, so that they outlive the host of the recovery."""
        while True:
            await asyncio.sleep(INHERIT_INTERVAL_S)
            with suppress(OvsdbError, OSError):
                if (own := await status()).is_serving:
                    reports = await peer_reports()
                    self._record(predecessors(reports, own.cid))
                    if sum(one.cid == own.cid for one in reports.values()) >= len(own.members):
                        return

    def _record(self, records: Set[str]) -> None:
        if not records <= (known := set(self.replaced)):
            write_atomically(self._replaced, "".join(f"{each}\n" for each in known | records))

    async def is_file_replaced(self, file: Path, server: DaemonSpec) -> bool:
        """Whether a server that is not running yet would serve a cluster that another host has replaced.

        Once started, the members that a recovery has excluded could form a majority among themselves, and accept
        changes that are then lost. Only hosts that answer at once are considered, so that a start is hardly delayed.
        """
        if daemon.find(server) is not None:
            return False
        others = [host for host in self.cluster.centrals if host.name != self._host.name]
        peers = await asyncio.gather(*(probe_peer(self.cluster, host, self._database) for host in others))
        serving = {host.name: peer.cid for host, peer in zip(others, peers, strict=True) if peer.cid}
        try:
            cid = await header_value(file, "cluster_id") if serving else ""
        except OvenbirdError:  # it has not joined yet
            return False
        for host in (host for host in others if serving.get(host.name, cid) != cid):
            if cid in await replaced_clusters(self.cluster, host, self._database):
                return True
        return False

    async def is_replaced(self, cid: str, *, besides: Collection[str] = ()) -> bool:
        """Whether another host has replaced cluster `cid` with a new one. `besides` are Raft addresses to skip.

        Each host that may serve a different cluster is queried separately, since the others may still be in the old
        one. A host that does not respond may do so too: the NB port is closed to a host that is no longer central.
        """
        for host in self.cluster.centrals:
            if host.name != self._host.name and self.cluster.raft_remote(host, self._database) not in besides:
                peer = await probe_peer(self.cluster, host, self._database)
                may_be_other = peer.answer is not PeerResponse.NO_SERVER and peer.cid != cid
                if may_be_other and cid in await replaced_clusters(self.cluster, host, self._database):
                    return True
        return False
