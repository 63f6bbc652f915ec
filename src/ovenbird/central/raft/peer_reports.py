"""Reads the other central hosts' reports about their database members from the Ovenbird database."""

import asyncio
import time
from contextlib import AbstractAsyncContextManager, nullcontext

from ovenbird.model.cluster import Cluster, Database, Host, Role
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.reports.facts import MemberReport, read_facts
from ovenbird.ovsdb import Backoff, Client, OvsdbError, Row, Transaction, parse_remote
from ovenbird.ovsdb.connection import Connection
from ovenbird.ovsdb.server import STALE
from ovenbird.plan.raft.peer_reports import Reports, fresh_reports, may_be_listed, replaced_cluster_ids
from ovenbird.process.system.keys import tls_of

CONNECT_TIMEOUT_S = 2.0
READ_TIMEOUT_S = 2.0
REMEMBERED_TIMEOUT_S = 1.0
"""How long a central host that is down delays the start of a member."""
FAST_BACKOFF = Backoff(first_ms=10, cap_ms=200)
"""A short backoff, so that the next host is tried immediately when one refuses the connection."""


async def read_peer_reports(cluster: Cluster, database: Database, shared: Client | None = None) -> Reports:
    """Return the recent reports of the hosts, or none if the Ovenbird database is unavailable.

    A caller that polls must pass the agent's client. After an election, its handshakes would delay all other clients.
    """
    rows = await _reports(cluster, _leader_client(cluster, shared))
    return fresh_reports(_report_tuples(rows or ()), database, time.time())


async def may_have_member(cluster: Cluster, database: Database, cid: str, address: str, shared: Client | None) -> bool:
    """Whether, according to the host reports, a database cluster may still have a member at this address."""
    rows = await _reports(cluster, _leader_client(cluster, shared))
    return rows is None or may_be_listed(_report_tuples(rows), database, cid, address, time.time())


async def replaced_clusters(cluster: Cluster, host: Host, database: Database) -> frozenset[str]:
    """Return the IDs of a database's clusters that were replaced by a recovery, according to one host's member."""
    remote = cluster.remote(host.address, Database.OVENBIRD)
    rows = await _reports(cluster, Client(Database.OVENBIRD.value, [remote], tls=tls_of(cluster), leader_only=False))
    return replaced_cluster_ids((row["facts"] for row in rows or ()), database)


async def remembered_reports(cluster: Cluster, host: Host, database: Database) -> Reports:
    """Return the last report of `host` that each other central host has, whether or not that one has quorum."""

    async def remembered(peer: Host) -> MemberReport:
        remote = parse_remote(cluster.remote(peer.address, Database.OVENBIRD))
        # Without quorum, a member may never answer a transaction, but it does answer a monitor request.
        wanted = {"columns": ["name", "facts"], "where": [["name", "==", host.name]]}
        request = [Database.OVENBIRD.value, 0, {"Node": [wanted]}]
        deadline_s = time.monotonic() + REMEMBERED_TIMEOUT_S
        try:
            connection = await Connection.open(
                remote, tls_of(cluster), probe_interval_ms=0, timeout_s=REMEMBERED_TIMEOUT_S
            )
            try:
                tables = await connection.call("monitor_cond", request, timeout_s=deadline_s - time.monotonic())
            finally:
                await connection.close()
        except OvsdbError, OvenbirdError, OSError:
            return MemberReport()
        facts = next((row["initial"].get("facts", "") for row in tables.get("Node", {}).values()), "")
        return read_facts(facts).databases.get(database.short, MemberReport())

    peers = [peer for peer in cluster.centrals if peer.name != host.name]
    return dict(zip((peer.name for peer in peers), await asyncio.gather(*map(remembered, peers)), strict=True))


def _leader_client(cluster: Cluster, shared: Client | None) -> AbstractAsyncContextManager[Client]:
    # A leader that has lost entries is stale for a client that saw them, but its reports reveal the loss.
    if shared is not None and not any(reason.startswith(STALE) for reason in shared.reasons.values()):
        return nullcontext(shared)
    remotes = cluster.remotes(Database.OVENBIRD)
    return Client(Database.OVENBIRD.value, remotes, tls=tls_of(cluster), backoff=FAST_BACKOFF)


def _report_tuples(rows: tuple[Row, ...]) -> list[tuple[str, int, str]]:
    return [(row["name"], row["heartbeat_s"], row["facts"]) for row in rows]


async def _reports(cluster: Cluster, asked: AbstractAsyncContextManager[Client]) -> tuple[Row, ...] | None:
    """Return the reports of the central hosts, or None if they cannot be read.

    Database files are archived based on these reports. Any host can claim the role central in its report, but it can
    only report under its own name, so the names are checked.
    """
    try:
        async with asked as client:
            await client.wait_connected(timeout_s=CONNECT_TIMEOUT_S)
            txn = Transaction()
            where = [("roles", "includes", frozenset({Role.CENTRAL.value}))]
            txn.select("Node", where=where, columns=["name", "heartbeat_s", "facts"])
            rows = (await client.transact(txn, timeout_s=READ_TIMEOUT_S)).rows(0)
            centrals = {host.name for host in cluster.centrals}
            return tuple(row for row in rows if row["name"] in centrals or not cluster.has_host_identities)
    except OvsdbError, OSError:
        return None
