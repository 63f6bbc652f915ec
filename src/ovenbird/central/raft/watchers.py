"""Observes a running member's join, disk and membership, for `plan.raft.running`. This module changes nothing."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from ovenbird.central.databases.disks import is_nearly_full
from ovenbird.central.raft.bootstrap import other_leader
from ovenbird.central.raft.log import header_value
from ovenbird.central.raft.recovery import Recovery
from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.reports.raft_status import RaftStatus
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.raft.peer_reports import Reports, is_listed
from ovenbird.plan.raft.quorum import fellow_members
from ovenbird.plan.raft.running import Disk, Joining, Leaving, Membership, Observation, RecoveryRequested
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.supervisor import DaemonSupervisor
from ovenbird.process.procfs import main_ticks
from ovenbird.process.waiting import wait_event

JOIN_POLL_S = 1.0
IDLE_TICKS = 10
"""A server that only answers its agent uses less CPU time between two polls."""
REMOVED_POLL_S = 5.0
LEAVING_CONFIRM_S = 0.5
"""The interval of the confirmations for a member that expects its removal."""
AFTER_START_S = 60.0
"""For this long after its start, a member checks whether its cluster was replaced; later only without quorum."""
LEAVE_POLL_S = 0.3
DISK_POLL_S = 0.2
FAILURE_POLL_S = 1.0
"""Polling the server is the most expensive check, and with reserved blocks a write fails only if the disk does."""
REQUEST_POLL_S = 1.0
_JOINING = "joining cluster"

Report = Callable[[Observation], Awaitable[None]]
"""Takes an observation, and returns when the actions that it calls for are done."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberWatch:
    """The watchers of one member. Each `watch_*` method runs until cancelled, or until there is nothing to observe."""

    cluster: Callable[[], Cluster]
    host: Host
    database: Database
    file: Path
    server: DaemonSupervisor
    ready: asyncio.Event
    recovery: Recovery
    status: Callable[[], Awaitable[RaftStatus]]
    is_inconsistent: Callable[[RaftStatus], bool]
    peer_reports: Callable[[], Awaitable[Reports]]

    async def watch_join(self, report: Report) -> None:
        """Observe the join until the member is ready."""
        ticks = 0
        while not await wait_event(self.ready, JOIN_POLL_S):
            before, ticks = ticks, sum(map(main_ticks, self.server.spec.pids()))
            with suppress(OvsdbError, OSError):
                status = await self.status()
                is_waiting = status.status == _JOINING and ticks - before <= IDLE_TICKS
                leader = is_waiting and await other_leader(self.cluster(), self.host, self.database, status.cid)
                await report(Joining(is_waiting=is_waiting, has_leader=bool(leader), since_last_s=JOIN_POLL_S))

    async def watch_disk(self, report: Report) -> None:
        """Observe whether the member cannot write its log, or soon will not."""
        await self.ready.wait()
        asked_s = 0.0
        while True:
            await asyncio.sleep(DISK_POLL_S)
            trouble = "the disk is nearly full" if is_nearly_full(self.file.parent) else ""
            if not trouble and time.monotonic() - asked_s >= FAILURE_POLL_S:
                asked_s = time.monotonic()
                with suppress(OvsdbError, OSError):
                    trouble = "a write failed" if (await self.status()).status == "failed" else ""
            await report(Disk(trouble=trouble, is_running=self.server.up.is_set()))

    async def watch_membership(self, report: Report, *, is_leaving: bool = False) -> None:
        """Observe whether the cluster was replaced, or has removed this member."""
        is_unlisted, began_s = False, time.monotonic()
        if is_leaving:  # at once, before the others block this host's address
            await wait_event(self.server.up, REMOVED_POLL_S)
            await report(Membership(is_cluster_replaced=await self._is_cluster_replaced(is_new=True)))
        while True:
            await asyncio.sleep(LEAVING_CONFIRM_S if is_unlisted and is_leaving else REMOVED_POLL_S)
            is_replaced = await self._is_cluster_replaced(is_new=time.monotonic() < began_s + AFTER_START_S)
            is_out = not is_replaced and await self._is_out_of_cluster(is_leaving=is_leaving)
            is_unlisted = is_out and await self.is_removed()
            await report(Membership(is_cluster_replaced=is_replaced, is_out=is_out, is_unlisted=is_unlisted))

    async def watch_leaving(self, report: Report) -> None:
        """Observe a member that is to leave."""
        while True:
            await self.server.up.wait()
            with suppress(OvsdbError, OSError):
                await report(await self._leaving())
            await asyncio.sleep(LEAVE_POLL_S)

    async def watch_recovery_request(self, report: Report) -> None:
        """Observe an operator's request for a recovery."""
        while not self.recovery.request_file.exists():
            await asyncio.sleep(REQUEST_POLL_S)
        await report(RecoveryRequested())

    async def is_removed(self) -> bool:
        """Whether the leader no longer lists this member. False if the file cannot be read."""
        try:
            cid = await header_value(self.file, "cluster_id")
            sid = await header_value(self.file, "server_id")
        except OvenbirdError:
            return False
        return is_listed(await self.peer_reports(), cid, sid=sid) is False

    async def _leaving(self) -> Leaving:
        if await self._has_left():
            return Leaving(has_left=True)
        status, is_only_central = await self.status(), self.cluster().centrals == (self.host,)
        return Leaving(
            is_only_member=len(status.members) == 1, is_only_central=is_only_central, is_leader=status.is_leader
        )

    async def _is_cluster_replaced(self, *, is_new: bool) -> bool:
        """Whether a recovery has replaced this member's cluster. A healthy member checks only after it starts."""
        with suppress(OvsdbError, OSError):
            status = await self.status()
            if status.cid and (is_new or not status.is_serving or self.is_inconsistent(status)):
                return await self.recovery.is_replaced(status.cid, besides=fellow_members(status))
        return False

    async def _is_out_of_cluster(self, *, is_leaving: bool) -> bool:
        """Whether this member is disconnected, has left, or cannot start.

        One that is still joining counts only if it is to leave, because the cluster then blocks its address.
        """
        with suppress(OvsdbError, OSError):
            status = await self.status()
            return not status.is_serving and (is_leaving or status.status != _JOINING)
        with suppress(OvsdbError, OSError):
            return await self._has_left()
        return not self.server.up.is_set()

    async def _has_left(self) -> bool:
        """Whether the server has seen its removal, and runs on without the database. Raises `OvsdbError`, `OSError`."""
        return self.database.value not in (await daemon.appctl(self.server.spec, "ovsdb-server/list-dbs")).split()
