"""Detects that this host's member is inconsistent, transfers leadership away and has the member replaced.

A member is inconsistent if it has skipped a log entry (`plan.raft.peer_reports`). The finding is stored in a file,
because after compaction and a restart the server reports "ok" although the change is still missing.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, replace

from ovenbird.model.cluster import Database
from ovenbird.model.layout import Layout
from ovenbird.model.reports.raft_status import RaftStatus
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.raft.peer_reports import INCONSISTENT, Reports, may_rejoin
from ovenbird.plan.raft.running import Consistency
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.atomic_file import write_atomically
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.daemon import DaemonSpec

DATABASE_INCONSISTENT = "database.inconsistent"
CHECK_INTERVAL_S = 2.0

_log = logging.getLogger(__name__)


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
    peer_reports: Callable[[], Awaitable[Reports]]

    async def run(self, report: Callable[[Consistency], Awaitable[None]]) -> None:
        """Observe periodically until cancelled. A member stays inconsistent unless its log is rewound."""
        is_found, mark = False, self.layout.inconsistent_member(self.database)
        while True:
            is_found = is_found and mark.exists()
            if not is_found and (is_found := await self._detect()):
                _log.error(DATABASE_INCONSISTENT, extra={"database": self.database.value})
            seen = Consistency(is_inconsistent=is_found, is_paused=repair_pause.is_active)
            if is_found:
                with suppress(OvsdbError, OSError):
                    status = await self.status()
                    seen = replace(seen, is_leader=status.is_leader and len(status.members) > 1)
                    seen = replace(
                        seen, has_consistent_majority=may_rejoin(self.host, status, await self.peer_reports())
                    )
            await report(seen)
            await asyncio.sleep(CHECK_INTERVAL_S)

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
