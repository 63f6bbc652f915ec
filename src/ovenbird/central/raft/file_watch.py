"""Watches a member's database file: has it rewritten if it was deleted, and reports it if it is damaged.

A server keeps running when its file is deleted, but loses all data when it exits. A server whose file has a single
corrupt byte never starts again; if its cluster works without it, the host can rejoin as a new member. This module must
never delete a database file.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

from ovenbird.central.databases.server import compact
from ovenbird.model.cluster import Database, Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.reports.heartbeat import HEARTBEAT_STALE_S
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.raft.peer_reports import Reports
from ovenbird.process.command import CommandFailed, run
from ovenbird.process.daemons.supervisor import DaemonSupervisor

DATABASE_FILE_MISSING = "database.file_missing"
DATABASE_FILE_DAMAGED = "database.file_damaged"
CHECK_INTERVAL_S = 1.0
CONFIRMATIONS = 2
"""Consecutive checks in which the file must be missing. The member may just be shutting down."""
WRITE_S = 300.0

_log = logging.getLogger(__name__)


class Damaged(Exception):
    """The file is unusable, and the cluster works without this member."""


class FileWatch:
    """Watches the file of one host's member of one database."""

    def __init__(
        self,
        host: Host,
        database: Database,
        file: Path,
        kept: DaemonSupervisor,
        peer_reports: Callable[[], Awaitable[Reports]],
    ) -> None:
        self._host = host
        self._database = database
        self._file = file
        self._kept = kept
        self._peer_reports = peer_reports
        self._checked: tuple[tuple[int, int, int], bool] | None = None
        """Inode, size and modification time of the file at the last check, and whether it was damaged."""

    async def run(self) -> None:
        """Check periodically until cancelled. Raises `Damaged`."""
        missing, intact_s = 0, time.monotonic()
        while time.monotonic() - intact_s < HEARTBEAT_STALE_S:
            await asyncio.sleep(CHECK_INTERVAL_S)
            missing = missing + 1 if self._kept.up.is_set() and not self._file.exists() else 0
            if missing >= CONFIRMATIONS:
                await self._rewrite()
            if not (self._kept.failure and await self._is_damaged() and await self._has_other_leader()):
                intact_s = time.monotonic()
        _log.error(DATABASE_FILE_DAMAGED, extra={"database": self._database.value, "error": self._kept.failure})
        raise Damaged

    async def _rewrite(self) -> None:
        """Have the server compact its log, which writes a complete new file."""
        _log.warning(DATABASE_FILE_MISSING, extra={"database": self._database.value, "file": str(self._file)})
        with suppress(OvsdbError, OSError):
            await compact(self._kept.spec, self._database)

    async def _is_damaged(self) -> bool:
        """Whether the file keeps the server from starting. The result is cached, because large files take long."""
        try:
            seen = self._file.stat()
        except FileNotFoundError:
            return False
        version = (seen.st_ino, seen.st_size, seen.st_mtime_ns)
        if self._checked is None or self._checked[0] != version:
            try:
                await run("ovsdb-tool", "check-cluster", str(self._file), timeout_s=WRITE_S)
                self._checked = version, False
            except CommandFailed:
                self._checked = version, True
            except OvenbirdError:  # the check timed out
                return False
        return self._checked[1]

    async def _has_other_leader(self) -> bool:
        """Whether a member on another host is the leader, and therefore has every acknowledged change."""
        return any(one.is_leader for host, one in (await self._peer_reports()).items() if host != self._host.name)
