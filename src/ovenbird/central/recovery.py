"""A database whose majority is gone for good: one host makes a new cluster of its copy, others give their old one up.

The order is a file, so that it outlives the agent; who replaced which cluster is told to the others with this host's
facts. What may be recovered is decided in `plan.raft.recovery`. This module must never delete a database file.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from dataclasses import replace

from ovenbird.central.consistency import is_inconsistent
from ovenbird.central.inspect import probe_peer
from ovenbird.central.peer_reports import read_peer_reports, replaced_clusters
from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.facts import MemberReport
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client, DeadlineExceeded, OvsdbError, Transaction, TransactionError, probe_server
from ovenbird.plan.raft.bootstrap import PeerResponse
from ovenbird.plan.raft.consistency import INCONSISTENT
from ovenbird.plan.raft.recovery import DatabaseCopies, MemberCopy
from ovenbird.process.keys import tls_of

PROBE_S = 2.0
WRITE_S = 5.0
PROBED = "probed"
"""A mark of the cluster that nobody reads."""
CHECK_INTERVAL_S = 1.0


class RecoveryRequested(Exception):
    """A person has ordered that this host's copy becomes a new cluster."""


async def survey(cluster: Cluster) -> tuple[DatabaseCopies, ...]:
    """Return what the members of all databases answer."""

    async def ask(database: Database, host: Host) -> MemberCopy:
        try:
            remote = cluster.remote(host.address, database)
            rows = await probe_server(remote, tls=tls_of(cluster), timeout_s=PROBE_S)
        except (OvsdbError, OSError):
            return MemberCopy(host=host.name)
        row = next((row for row in rows if row.name == database.value and row.has_schema), None)
        if row is None:
            return MemberCopy(host=host.name)
        return MemberCopy(
            host=host.name, answers=True, has_majority=row.connected, sid=row.sid or "", index=row.index or 0
        )

    found = []
    for database in Database:
        members = await asyncio.gather(*(ask(database, host) for host in cluster.centrals))
        found.append(DatabaseCopies(database, tuple(members)))
    return tuple(found)


async def with_consistency(cluster: Cluster, layout: Layout, copies: DatabaseCopies) -> DatabaseCopies:
    """Return a database that has a majority with the members marked that are known to be inconsistent."""
    if copies.is_lost:
        return copies
    said = await read_peer_reports(cluster, copies.database)
    own = [copy for copy in copies.members if is_inconsistent(layout, copies.database, copy.sid)]

    async def marked(host: Host, copy: MemberCopy) -> MemberCopy:
        told = said.get(host.name, MemberReport())
        found = copy in own or (told.sid == copy.sid and told.is_consistent is False)
        # Hosts tell through the Ovenbird database, and so nothing while that takes no writes.
        if not found and not said and copy.has_majority and copies.database is Database.OVENBIRD:
            found = await _refuses_writes(cluster, host, silence_counts=bool(own))
        return replace(copy, is_inconsistent=found)

    return replace(copies, members=tuple(await asyncio.gather(*map(marked, cluster.centrals, copies.members))))


async def _refuses_writes(cluster: Cluster, host: Host, *, silence_counts: bool) -> bool:
    """Whether a host's member of the Ovenbird database is inconsistent: from elsewhere only a write shows it.

    While the change that it has skipped is the last of the log, it leaves a write without an answer.
    """
    remote = cluster.central_remotes(Database.OVENBIRD)[cluster.centrals.index(host)]
    txn = Transaction("ovenbird recover: does this member take writes?")
    txn.mutate("Cluster", "marks", "delete", (PROBED,), where=[])
    txn.mutate("Cluster", "marks", "insert", {PROBED: str(time.time_ns())}, where=[])
    try:
        async with Client(Database.OVENBIRD.value, [remote], tls=tls_of(cluster), leader_only=False) as client:
            await client.wait_connected(timeout_s=PROBE_S)
            with suppress(DeadlineExceeded):
                await client.transact(txn, timeout_s=WRITE_S)
                return False
            return silence_counts
    except (OvsdbError, OSError) as error:
        return isinstance(error, TransactionError) and INCONSISTENT in error.details


def request_recovery(layout: Layout, copies: DatabaseCopies, host: str) -> None:
    """Have this host's agent make a new cluster of its copy. The order names a member that goes despite a majority."""
    file = layout.recovery_request(copies.database)
    half = file.with_suffix(".new")
    half.write_text("" if copies.is_lost else copies.member_on(host).sid, encoding="ascii")
    half.rename(file)


class Recovery:
    """What one database of this host has to do with it."""

    def __init__(self, cluster: Cluster, host: Host, database: Database, layout: Layout) -> None:
        self._cluster = cluster
        self._host = host
        self._database = database
        self.request_file = layout.recovery_request(database)
        self._replaced = layout.replaced_clusters(database)

    @property
    def replaced(self) -> tuple[str, ...]:
        """Ids of the clusters in whose place this host has made another one."""
        return tuple(self._replaced.read_text(encoding="ascii").split()) if self._replaced.exists() else ()

    async def watch_request(self) -> None:
        """Raise `Ordered` once there is an order."""
        while not self.request_file.exists():
            await asyncio.sleep(CHECK_INTERVAL_S)
        raise RecoveryRequested

    def is_requested_despite_quorum(self, sid: str) -> bool:
        """Whether the order holds though that member has a majority: too few of it are consistent."""
        return self.request_file.read_text(encoding="ascii") == sid

    def record_replaced(self, cid: str) -> None:
        """Remember that this host makes a new cluster in the place of that one."""
        self._replaced.write_text("".join(f"{each}\n" for each in {*self.replaced, cid}), encoding="ascii")

    async def is_replaced(self, cid: str) -> bool:
        """Whether another host has made a new cluster in the place of that one.

        Each host that may serve another cluster is asked alone: the others may be where this one is. To a host that is
        central no more NB's port is closed.
        """
        for host in self._cluster.centrals:
            if host.name != self._host.name:
                peer = await probe_peer(self._cluster, host, self._database)
                may_be_other = peer.answer is not PeerResponse.NO_SERVER and peer.cid != cid
                if may_be_other and cid in await replaced_clusters(self._cluster, host, self._database):
                    return True
        return False
