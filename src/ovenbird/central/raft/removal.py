"""Removes Raft members that are permanently lost or no longer wanted. Only the leader's host does so, one at a time.

Two concurrent removals can deadlock an OVS 3.1.0 cluster permanently, so each waits until the previous one is
committed. An unreachable member is not considered lost: that needs evidence in several consecutive checks
(`ovenbird.plan.raft.quorum`).
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress

from ovenbird.model.cluster import Database
from ovenbird.model.reports.raft_status import RaftStatus
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.raft.peer_reports import Reports, lost_members, retired_members
from ovenbird.plan.raft.quorum import MemberRemoval, is_in_contact, next_removal, voters_seen_by_leader
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.daemon import DaemonSpec
from ovenbird.process.waiting import async_attempts

MEMBER_REMOVING = "database.member_removing"
MEMBER_REMOVED = "database.member_removed"
CHECK_INTERVAL_S = 1.0
CONFIRMATIONS = 3
"""Consecutive checks, by the same leader in the same term, that must select the same member."""
COMMIT_S = 10.0
COMMIT_POLL_S = 0.1

_log = logging.getLogger(__name__)


class Removal:
    """Maintains the member list of one database while this host's member is the leader."""

    def __init__(
        self,
        database: Database,
        spec: DaemonSpec,
        hosts: Mapping[str, str],
        ask: Callable[[], Awaitable[RaftStatus]],
        peer_reports: Callable[[], Awaitable[Reports]],
        *,
        declared: bool,
    ) -> None:
        """Set up the removal task for one database.

        `hosts` maps Raft addresses to central hosts. `ask` queries this host's member, and `peer_reports` reads the
        hosts' reports. `declared` means that hosts are declared objects, so a running member on a host that is not
        central may be removed. With cluster files it might rejoin, because its own file may not have been updated yet.
        """
        self._database = database
        self._spec = spec
        self._hosts = hosts
        self._ask = ask
        self._peer_reports = peer_reports
        self._declared = declared
        self._found: tuple[int, str] = (0, "")
        self._confirmations = 0

    async def run(self) -> None:
        """Check periodically until cancelled."""
        while True:
            await repair_pause.wait_until_over()
            with suppress(OvsdbError, OSError):
                await self._check(await self._ask())
            await asyncio.sleep(CHECK_INTERVAL_S)

    async def _check(self, status: RaftStatus) -> None:
        step = None
        if status.is_leader and not status.is_changing and not self._matches_configuration(status):
            reports = await self._peer_reports()
            lost = lost_members(status, self._hosts, reports)
            leaving = retired_members(status, self._hosts, reports) if self._declared else {}
            step = next_removal(voters_seen_by_leader(status, self._hosts, lost, leaving))
        if step is None:
            self._confirmations = 0
            return
        found = (status.term, step.leaving.sid)
        self._confirmations = self._confirmations + 1 if found == self._found else 1
        self._found = found
        if self._confirmations >= CONFIRMATIONS:
            self._confirmations = 0
            await self._remove(step)

    def _matches_configuration(self, status: RaftStatus) -> bool:
        """Whether every member is reachable and belongs to a different central host."""
        addresses = {one.address for one in status.members}
        return len(addresses) == len(status.members) and all(
            is_in_contact(status, one) and (one.address in self._hosts or not self._declared) for one in status.members
        )

    async def _remove(self, step: MemberRemoval) -> None:
        """Remove a member and wait for the commit."""
        leaving = step.leaving
        about = {
            "database": self._database.value,
            "sid": leaving.sid,
            "address": leaving.address,
            "host": leaving.host,
        }
        _log.warning(MEMBER_REMOVING, extra=about | {"why": leaving.why, "arithmetic": step.quorum_check})
        await daemon.appctl(self._spec, "cluster/kick", self._database.value, leaving.sid)
        async for _ in async_attempts(COMMIT_S, COMMIT_POLL_S, strict=True):
            status = await self._ask()
            if not status.is_changing and all(one.sid != leaving.sid for one in status.members):
                _log.warning(MEMBER_REMOVED, extra=about | {"members": len(status.members)})
                return
