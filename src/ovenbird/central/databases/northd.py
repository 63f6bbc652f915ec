"""The ovn-northd of a central host. Every central host runs one, and a lock in SB makes one of them active.

With active-backup databases it runs on the active host and connects through local sockets.
"""

from ovenbird.model.cluster import Cluster, Database
from ovenbird.model.layout import Layout
from ovenbird.model.versions import is_older
from ovenbird.ovsdb import Client, Transaction
from ovenbird.plan.raft.election_timer import northd_probe_changes
from ovenbird.plan.repairs import policy
from ovenbird.process.command import run
from ovenbird.process.daemons import resources as allocator
from ovenbird.process.daemons.daemon import DaemonSpec
from ovenbird.process.daemons.schemas import packaged_version
from ovenbird.process.system.keys import tls_options

WRITE_S = 10.0
CONNECT_S = 1.0


async def older_schema(layout: Layout, database: Database) -> str:
    """Return the schema version of this host's database if it is too old for this host's ovn-northd, otherwise "".

    Raises `OvenbirdError` if the server cannot be queried.
    """
    server = f"unix:{layout.database_run(database)}.sock"
    there = (await run("ovsdb-client", "get-schema-version", server, database.value)).strip()
    return there if is_older(there, packaged_version(database)) else ""


OVN_DATABASES = (Database.NB, Database.SB)
"""The databases that ovn-northd and ovn-controller use."""


def northd_spec(cluster: Cluster, layout: Layout) -> DaemonSpec:
    """Return the daemon. It is given all members of both databases, or it would hang after a leader change."""
    nb, sb = (
        (f"unix:{layout.database_run(database)}.sock",)
        if cluster.is_active_backup
        else cluster.central_remotes(database)
        for database in (Database.NB, Database.SB)
    )
    return DaemonSpec(
        name="ovn-northd",
        argv=(
            "ovn-northd",
            f"--ovnnb-db={','.join(nb)}",
            f"--ovnsb-db={','.join(sb)}",
            *tls_options(cluster),
        ),
        pidfile=layout.ovn_run / "ovn-northd.pid",
        control=str(layout.ovn_run / "ovn-northd.ctl"),
        log=layout.ovn_log / "ovn-northd.log",
        env=allocator.environment(),
        restart_on_change=True,
        if_hung=policy.HUNG_AND_BLOCKING,
    )


async def set_northd_inactivity(layout: Layout, inactivity_ms: int) -> bool:
    """Make every ovn-northd wait this long for a busy server. Return False if `NB_Global` does not exist yet.

    Raises `OvsdbError` unless this host's member is the leader of NB.
    """
    async with Client(Database.NB.value, [f"unix:{layout.database_run(Database.NB)}.sock"]) as client:
        await client.wait_connected(timeout_s=CONNECT_S)
        query = Transaction("read ovn-northd's probe interval")
        query.select("NB_Global", columns=["options"])
        rows = (await client.transact(query, timeout_s=WRITE_S)).rows(0)
        if rows and (changes := northd_probe_changes(rows[0]["options"], inactivity_ms)):
            txn = Transaction("set ovn-northd's probe interval")
            txn.mutate("NB_Global", "options", "delete", frozenset(changes), where=())
            txn.mutate("NB_Global", "options", "insert", {k: v for k, v in changes.items() if v is not None}, where=())
            await client.transact(txn, timeout_s=WRITE_S)
        return bool(rows)
