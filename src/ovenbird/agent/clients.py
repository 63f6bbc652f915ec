"""Creates an agent's database clients."""

from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.reports.heartbeat import LARGE_CLUSTER
from ovenbird.ovsdb import Backoff, Client
from ovenbird.process.system.keys import tls_of

PATIENCE_PER_HOST_S, MAX_PATIENCE_S = 0.05, 4.0
"""A client that asks this often is never sent the server's inactivity probe."""
PATIENT_PROBE_MS = 30_000
"""A client that leaves a slow server only adds to its work. It still leaves at once for another that is usable."""
SLOW_BACKOFF = Backoff(first_ms=1000, cap_ms=4000)
"""Fast retries by hundreds of hosts would keep a restarting server busy with handshakes."""


def is_one_of_many(cluster: Cluster, host: Host) -> bool:
    """Whether this is a compute host of a large cluster, so that whatever it does, many others do at the same time."""
    return host.is_compute_only and len(cluster.hosts) >= LARGE_CLUSTER


def agent_client(cluster: Cluster, host: Host, database: Database) -> Client:
    """Return a client of the Ovenbird database's leader, or of any SB member.

    A server's work for one request grows with its connections, so the compute hosts of a large cluster ask it less.
    """
    remotes, tls, leader_only = cluster.remotes(database), tls_of(cluster), database is Database.OVENBIRD
    if not is_one_of_many(cluster, host):
        return Client(database.value, remotes, tls=tls, leader_only=leader_only)
    return Client(
        database.value,
        remotes,
        tls=tls,
        leader_only=leader_only,
        probe_interval_ms=PATIENT_PROBE_MS,
        backoff=SLOW_BACKOFF,
        patience_s=min(MAX_PATIENCE_S, PATIENCE_PER_HOST_S * len(cluster.hosts)),
    )
