"""Maintenance of one host's databases: leadership transfer and server restart, one database at a time.

The caller must first check quorum with `ovenbird.plan.raft.quorum`. The agent's supervisors restart a stopped server;
this module must never start one itself.
"""

import asyncio
import time
from contextlib import suppress

from ovenbird.central.databases.northd import northd_spec
from ovenbird.central.raft.member import Member
from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.errors import Timeout
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import OvsdbError
from ovenbird.process.daemons import daemon
from ovenbird.process.progress import idle_timeout

TRANSFER_TIMEOUT_S = 10.0
STOP_S = 30.0
RESTART_TIMEOUT_S = 120.0
"""Besides the time in which the server reads its file."""
TRANSFER_POLL_S = 0.2
"""Gives the chosen member time to win the election."""
POLL_S = 0.05


class DatabaseMaintenance:
    """Maintenance operations on the databases of one central host."""

    def __init__(self, cluster: Cluster, host: Host, layout: Layout) -> None:
        self._members = {database: Member(cluster, host, database, layout) for database in Database}
        self._northd = northd_spec(cluster, layout)

    async def transfer_leadership(self, database: Database) -> str:
        """Transfer leadership to a member chosen by OVSDB, and return the new leader's address. Raises `Timeout`."""
        member = self._members[database]
        deadline_s = time.monotonic() + TRANSFER_TIMEOUT_S
        while time.monotonic() < deadline_s:
            with suppress(OvsdbError, OSError):
                if await member.transfer_leadership():
                    await asyncio.sleep(TRANSFER_POLL_S)
                    continue
                status = await member.status()
                if status.is_serving and not status.is_leader:
                    return status.leader_address
            await asyncio.sleep(POLL_S)
        raise Timeout(
            f"no other member became the leader of {database.short} within {TRANSFER_TIMEOUT_S:g} s",
            subject=database.short,
            hint="check `ovenbird status`, then run the same command to resume",
        )

    async def restart(self, database: Database) -> None:
        """Restart a database server and wait until its member is serving again. Raises `Timeout`."""
        member = self._members[database]
        before = daemon.find(member.spec)
        await daemon.stop(member.spec, timeout_s=STOP_S)
        with suppress(TimeoutError):
            async with idle_timeout(RESTART_TIMEOUT_S, member.spec.pids):
                while True:
                    with suppress(OvsdbError, OSError):
                        if (await member.status()).is_serving and daemon.find(member.spec) != before:
                            return
                    await asyncio.sleep(POLL_S)
        raise Timeout(
            f"{database.short} did not come back within {RESTART_TIMEOUT_S:g} s of its restart",
            subject=database.short,
            hint="run `journalctl -u ovenbird` on that host for details",
        )

    async def restart_northd(self) -> None:
        """Restart ovn-northd. If it was the active instance, another host's instance takes over."""
        await daemon.stop(self._northd, timeout_s=STOP_S)
