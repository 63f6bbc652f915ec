"""Looks after the file of one member: has it written anew when somebody deleted it, and gives it up when it is damaged.

A server goes on when its file is deleted, and all that it holds is lost when it ends. One whose file has a single wrong
byte never starts again; as long as its cluster lives without it, the host may as well join anew. This module must never
delete a database file.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

from ovenbird.model.cluster import Database, Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.raft.peer_reports import FRESH_S, Reports
from ovenbird.process import daemon
from ovenbird.process.command import CommandFailed, run
from ovenbird.process.supervisor import DaemonSupervisor

DATABASE_FILE_MISSING = "database.file_missing"
DATABASE_FILE_DAMAGED = "database.file_damaged"
CHECK_INTERVAL_S = 1.0
CONFIRMATIONS = 2
"""Looks in a row at which a file must be missing: the member may just be about to end."""
WRITE_S = 300.0

_log = logging.getLogger(__name__)


class Damaged(Exception):
    """Nothing can be made of the file, and the cluster lives without this member."""


class FileWatch:
    """The file of one host's member of one database."""

    def __init__(
        self,
        host: Host,
        database: Database,
        file: Path,
        kept: DaemonSupervisor,
        ask_hosts: Callable[[], Awaitable[Reports]],
    ) -> None:
        self._host = host
        self._database = database
        self._file = file
        self._kept = kept
        self._ask_hosts = ask_hosts
        self._checked: tuple[tuple[int, int, int], bool] | None = None
        """Inode, size and time of the file that was checked last, and whether it was damaged."""

    async def run(self) -> None:
        """Look until cancelled. Raises `Damaged`."""
        missing, whole_s = 0, time.monotonic()
        while time.monotonic() - whole_s < FRESH_S:
            await asyncio.sleep(CHECK_INTERVAL_S)
            missing = missing + 1 if self._kept.up.is_set() and not self._file.exists() else 0
            if missing >= CONFIRMATIONS:
                await self._rewrite()
            if not (self._kept.failure and await self._is_damaged() and await self._has_other_leader()):
                whole_s = time.monotonic()
        _log.error(DATABASE_FILE_DAMAGED, extra={"database": self._database.value, "error": self._kept.failure})
        raise Damaged

    async def _rewrite(self) -> None:
        """Have the server compact its log: that makes a whole new file."""
        _log.warning(DATABASE_FILE_MISSING, extra={"database": self._database.value, "file": str(self._file)})
        with suppress(OvsdbError, OSError):
            await daemon.appctl(self._kept.spec, "ovsdb-server/compact", self._database.value, timeout_s=WRITE_S)

    async def _is_damaged(self) -> bool:
        """Whether it is the file that keeps the server from starting; a file is read once, great ones take long."""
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
            except OvenbirdError:  # it took too long to tell
                return False
        return self._checked[1]

    async def _has_other_leader(self) -> bool:
        """Whether another host's member leads the database, and so has everything that was ever acknowledged."""
        return any(one.is_leader for host, one in (await self._ask_hosts()).items() if host != self._host.name)
