"""Observes whether a member's database file was deleted, or is damaged. This module changes nothing.

A server keeps running when its file is deleted, but loses all data when it exits. A server whose file has a single
corrupt byte never starts again; if its cluster works without it, the host can rejoin as a new member.
"""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

from ovenbird.model.cluster import Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.plan.raft.peer_reports import Reports
from ovenbird.plan.raft.running import File
from ovenbird.process.command import CommandFailed, run
from ovenbird.process.daemons.supervisor import DaemonSupervisor

CHECK_INTERVAL_S = 1.0
WRITE_S = 300.0


class FileWatch:
    """Watches the file of one host's member of one database."""

    def __init__(
        self,
        host: Host,
        file: Path,
        kept: DaemonSupervisor,
        peer_reports: Callable[[], Awaitable[Reports]],
    ) -> None:
        self._host = host
        self._file = file
        self._kept = kept
        self._peer_reports = peer_reports
        self._checked: tuple[tuple[int, int, int], bool] | None = None
        """Inode, size and modification time of the file at the last check, and whether it was damaged."""

    async def run(self, report: Callable[[File], Awaitable[None]]) -> None:
        """Observe periodically until cancelled."""
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            is_missing = self._kept.up.is_set() and not self._file.exists()
            is_damaged = bool(self._kept.failure) and await self._is_damaged()
            has_other_leader = is_damaged and await self._has_other_leader()
            await report(File(is_missing=is_missing, is_damaged=is_damaged, has_other_leader=has_other_leader))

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
