"""What is done to one host's databases on purpose: others lead them, and their servers start anew, one after the other.

Whether it may be done is decided before, by `ovenbird.plan.raft.quorum`. The agent's own loops start a server again
that has ended; this module must never start one itself.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress

from ovenbird.central.member import Member
from ovenbird.central.northd import northd_spec
from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.errors import Timeout
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import OvsdbError
from ovenbird.process import daemon

TRANSFER_TIMEOUT_S = 10.0
STOP_S = 30.0
RESTART_TIMEOUT_S = 120.0
"""A server reads its whole file before it takes part."""
TRANSFER_POLL_S = 0.2
"""The member that was asked to lead stands for election meanwhile."""
POLL_S = 0.05


class DatabaseMaintenance:
    """The databases of one central host."""

    def __init__(self, cluster: Cluster, host: Host, layout: Layout) -> None:
        self._members = {database: Member(cluster, host, database, layout) for database in Database}
        self._northd = northd_spec(cluster, layout)

    async def transfer_leadership(self, database: Database) -> str:
        """Have another member lead a database; return its address. OVSDB chooses it. Raises `Timeout`."""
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
            f"no other member has taken the lead of {database.short} within {TRANSFER_TIMEOUT_S:g} s",
            subject=database.short,
            hint="see `ovenbird status`; the same command goes on from here",
        )

    async def restart(self, database: Database) -> None:
        """Start a database's server anew; return when its member takes part again. Raises `Timeout`."""
        member = self._members[database]
        before = daemon.find(member.spec)
        await daemon.stop(member.spec, timeout_s=STOP_S)
        deadline_s = time.monotonic() + RESTART_TIMEOUT_S
        while time.monotonic() < deadline_s:
            with suppress(OvsdbError, OSError):
                if (await member.status()).is_serving and daemon.find(member.spec) != before:
                    return
            await asyncio.sleep(POLL_S)
        raise Timeout(
            f"{database.short} has not come back within {RESTART_TIMEOUT_S:g} s",
            subject=database.short,
            hint="the agent's log on that host says why: `journalctl -u ovenbird`",
        )

    async def restart_northd(self) -> None:
        """Start ovn-northd anew; another host's becomes the active one if this was."""
        await daemon.stop(self._northd, timeout_s=STOP_S)
