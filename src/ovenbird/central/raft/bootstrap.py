"""Inspects this host's database file and the other central hosts before a database is created or joined."""

import asyncio
import errno
from collections.abc import Callable
from pathlib import Path

from ovenbird.central.raft.log import header_value
from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.reports.raft_status import RaftStatus
from ovenbird.ovsdb import OvsdbError, ServerDatabase, probe_server
from ovenbird.plan.raft.bootstrap import DatabaseFile, Peer, PeerResponse
from ovenbird.process.command import CommandFailed
from ovenbird.process.system.keys import tls_of

PEER_TIMEOUT_S = 1.0


async def read_file(path: Path) -> DatabaseFile | None:
    """Return the properties of a database file, or None if it is missing. Raises `OvenbirdError` if it is damaged."""
    if not path.exists():
        return None
    name = await header_value(path, "name")
    try:
        remote = await header_value(path, "local_address")
    except CommandFailed as error:
        if error.status != 1:
            raise
        return DatabaseFile(path=str(path), name=name, clustered=False)
    return DatabaseFile(path=str(path), name=name, clustered=True, raft_remote=remote)


async def probe_peer(cluster: Cluster, host: Host, database: Database) -> Peer:
    """Ask another central host which cluster its member belongs to."""
    answer, cid, detail = PeerResponse.UNKNOWN, "", "no response"
    try:
        remote = cluster.remote(host.address, database)
        rows = await probe_server(remote, tls=tls_of(cluster), timeout_s=PEER_TIMEOUT_S)
        row = next((row for row in rows if row.name == database.value), None)
        if row is not None and row.cid:
            answer, cid, detail = PeerResponse.CLUSTER, row.cid, ""
        else:
            detail = "its server does not know its cluster ID yet"
    except (OvsdbError, OvenbirdError, OSError) as error:
        if _is_refused(error):
            answer = PeerResponse.NO_SERVER
        detail = str(error) or type(error).__name__
    raft_remote = cluster.raft_remote(host, database)
    return Peer(name=host.name, raft_remote=raft_remote, answer=answer, cid=cid, detail=detail)


async def has_other_leader(cluster: Cluster, host: Host, database: Database, own: RaftStatus) -> bool:
    """Whether another member is the leader, or is ahead and connected to one that may be new."""

    def knows_leader(row: ServerDatabase) -> bool:
        return row.cid == own.cid and (row.leader or (row.connected and (row.index or 0) >= own.log_end))

    return await _any_peer(cluster, host, database, knows_leader) is not None


async def other_leader(cluster: Cluster, host: Host, database: Database, cid: str) -> str:
    """Return the server ID of the leader of cluster `cid` if it is on another central host, or ""."""
    row = await _any_peer(cluster, host, database, lambda row: row.cid == cid and row.leader)
    return (row.sid or "") if row else ""


async def _any_peer(
    cluster: Cluster, host: Host, database: Database, test: Callable[[ServerDatabase], bool]
) -> ServerDatabase | None:
    """Return the member of any other central host that passes a test, as soon as one does."""

    async def passes(peer: Host) -> ServerDatabase | None:
        try:
            remote = cluster.remote(peer.address, database)
            rows = await probe_server(remote, tls=tls_of(cluster), timeout_s=PEER_TIMEOUT_S)
        except OvsdbError, OvenbirdError, OSError:
            return None
        return next(filter(test, rows), None)

    probes = [asyncio.create_task(passes(peer)) for peer in cluster.centrals if peer.name != host.name]
    try:
        for probe in asyncio.as_completed(probes):
            if row := await probe:
                return row
        return None
    finally:
        for task in probes:
            task.cancel()


def _is_refused(error: BaseException | None) -> bool:
    """Whether the error, or any error in its chain of causes, is "connection refused"."""
    while error is not None:
        if isinstance(error, OSError) and error.errno == errno.ECONNREFUSED:
            return True
        error = error.__cause__
    return False
