"""Creates an agent's database clients."""

from __future__ import annotations

from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.heartbeat_locks import LARGE_CLUSTER
from ovenbird.ovsdb import Backoff, Client
from ovenbird.process.keys import tls_of

PATIENCE_PER_HOST_S, MAX_PATIENCE_S = 0.05, 4.0
"""Three times the maximum stays below the age at which a heartbeat is stale."""
SLOW_BACKOFF = Backoff(first_ms=1000, cap_ms=4000)
"""Fast retries by hundreds of hosts would keep a restarting server busy with handshakes."""


def agent_client(cluster: Cluster, host: Host, database: Database) -> Client:
    """Return a client of the Ovenbird database's leader, or of any SB member.

    A server's work for one request grows with its connections, so the compute hosts of a large cluster ask it less.
    """
    is_one_of_many = host.is_compute_only and len(cluster.hosts) >= LARGE_CLUSTER
    return Client(
        database.value,
        cluster.remotes(database),
        tls=tls_of(cluster),
        leader_only=database is Database.OVENBIRD,
        backoff=SLOW_BACKOFF if is_one_of_many else Backoff(),
        patience_s=min(MAX_PATIENCE_S, PATIENCE_PER_HOST_S * len(cluster.hosts)) if is_one_of_many else 0.0,
    )
