"""Takes over a host from a build before version 0.2.0, once. This version does not work beside such a build.

`controller.store.migration` does the same for the Ovenbird database.
"""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from ovenbird.agent.clients import agent_client
from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.errors import Refused
from ovenbird.model.layout import Layout
from ovenbird.model.problems import first_few
from ovenbird.model.reports.facts import read_facts
from ovenbird.model.versions import OLDEST_PEER, is_too_old
from ovenbird.ovsdb import Client, OvsdbError, Transaction
from ovenbird.process.atomic_file import PRIVATE, write_atomically
from ovenbird.process.procfs import boot_id

CONNECT_S = 2.0
HEARTBEATS_S = 11.0
"""Long enough for two heartbeats."""


async def migrate(cluster: Cluster, host: Host, layout: Layout) -> None:
    """Migrate this host's files. Raises Refused, before any change, if a host still runs such a build."""
    if layout.migrated_flag.exists():
        return
    if names := await _running_too_old(cluster, host):
        raise Refused(
            f"{first_few(names)} must be upgraded to Ovenbird {OLDEST_PEER} first; nothing was changed",
            code="older_hosts",
            subject=names[0],
            hint=f"install version {OLDEST_PEER} on every host, including this one, and then this version again",
        )
    database = layout.database_file(Database.OVENBIRD)
    archives = database.parent.glob(f"{database.name}.former-*")
    for path in (layout.cached_cluster_file, layout.left_cluster_file, layout.former_cluster_file, *archives):
        with suppress(OSError):  # they may have BGP passwords, and were readable by all users
            path.chmod(PRIVATE)
    with suppress(OSError):  # a full disk must not prevent the start
        write_atomically(layout.migrated_flag, "")


async def _running_too_old(cluster: Cluster, host: Host) -> list[str]:
    """Return the hosts that run such a build. This one does if that has started the daemons of this boot."""
    with suppress(OvsdbError):  # without the databases, nothing runs that could be disturbed
        async with agent_client(cluster, host, Database.OVENBIRD) as client:
            await client.wait_connected(timeout_s=CONNECT_S)
            before = await _too_old(client)
            if (own := before.pop(host.name, None)) and own["boot_id"] == boot_id():
                return sorted({host.name, *before})
            if before:
                await asyncio.sleep(HEARTBEATS_S)
                after = await _too_old(client)
                return sorted(name for name in before.keys() & after.keys() if before[name] != after[name])
    return []


async def _too_old(client: Client) -> dict[str, Mapping[str, Any]]:
    """Return the reports of such builds, by host."""
    txn = Transaction()
    txn.select("Node", columns=["name", "boot_id", "heartbeat_s", "facts"])
    rows = (await client.transact(txn, timeout_s=CONNECT_S)).rows(0)
    return {row["name"]: row for row in rows if is_too_old(read_facts(row["facts"]).versions)}
