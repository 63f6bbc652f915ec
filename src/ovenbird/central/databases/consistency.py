"""Detects that this host's member is inconsistent, transfers leadership away and has the member replaced.

A member is inconsistent if it has skipped a log entry (`plan.raft.peer_reports`). The finding is stored in a file,
because after compaction and a restart the server reports "ok" although the change is still missing.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass

from ovenbird.model.cluster import Database
from ovenbird.model.layout import Layout
from ovenbird.model.reports.heartbeat import HEARTBEAT_STALE_S
from ovenbird.model.reports.raft_status import RaftStatus
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.raft.peer_reports import INCONSISTENT, Reports, may_rejoin
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.atomic_file import write_atomically
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.daemon import DaemonSpec

DATABASE_INCONSISTENT = "database.inconsistent"
CHECK_INTERVAL_S = 2.0
TRANSFER_INTERVAL_S = 10.0
"""Minimum time between leadership transfers. If all members are inconsistent, leadership only circulates."""

_log = logging.getLogger(__name__)


class Inconsistent(Exception):
    """The member is missing a change that a majority of the other members has."""


def is_inconsistent(layout: Layout, database: Database, sid: str) -> bool:
    """Whether this host's member with this server ID was ever found to be inconsistent."""
    try:
        return bool(sid) and layout.inconsistent_member(database).read_text(encoding="ascii").strip() == sid
    except FileNotFoundError:
        return False


@dataclass(frozen=True, slots=True, kw_only=True)
class ConsistencyWatch:
    """Watches the consistency of one host's member of one database."""

    host: str
    database: Database
    layout: Layout
    server: DaemonSpec
    status: Callable[[], Awaitable[RaftStatus]]
    transfer_leadership: Callable[[], Awaitable[bool]]
    peer_reports: Callable[[], Awaitable[Reports]]

    async def run(self) -> None:
        """Check periodically until cancelled. Raises `Inconsistent`."""
        while True:
            if await self._detect():
                _log.error(DATABASE_INCONSISTENT, extra={"database": self.database.value})
                await self._await_repair()
            await asyncio.sleep(CHECK_INTERVAL_S)

    async def _await_repair(self) -> None:
        """Raise `Inconsistent` once the member can be replaced, or return if its log was rewound instead."""
        needed_s = next_transfer_s = time.monotonic()
        # The other members may have skipped the same change, so wait until their earlier reports have expired.
        while time.monotonic() - needed_s <= HEARTBEAT_STALE_S + 2 * CHECK_INTERVAL_S:
            can_rejoin = False
            if not repair_pause.is_active:
                with suppress(OvsdbError, OSError):
                    if time.monotonic() >= next_transfer_s and await self.transfer_leadership():
                        next_transfer_s = time.monotonic() + TRANSFER_INTERVAL_S
                    can_rejoin = may_rejoin(self.host, await self.status(), await self.peer_reports())
            if not can_rejoin:
                needed_s = time.monotonic()
            await asyncio.sleep(CHECK_INTERVAL_S)
            if not self.layout.inconsistent_member(self.database).exists():
                return
        raise Inconsistent

    async def _detect(self) -> bool:
        mark = self.layout.inconsistent_member(self.database)
        with suppress(OvsdbError, OSError):
            if mark.exists() and is_inconsistent(self.layout, self.database, (await self.status()).sid):
                return True
            output = await daemon.appctl(self.server, "ovsdb-server/get-db-storage-status", self.database.value)
            if INCONSISTENT in output:
                write_atomically(mark, f"{(await self.status()).sid}\n")
                return True
        return False
