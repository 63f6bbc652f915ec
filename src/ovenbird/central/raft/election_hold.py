"""Keeps a member that has missed an increase of the election timer from deposing every leader (ADR 0018).

A member learns the timer from the Raft log, so one that was away may have a shorter timer than the leader's heartbeat
interval. It times out even after it has caught up, because the new timer does not move the deadline that is already
running. Open vSwitch 3.1 has no pre-vote, so each of its elections raises its term and deposes the leader.

The election of a follower can be postponed, but that also keeps it from voting. It is therefore postponed only while
another host is the leader. A member that has become a candidate is left alone.
"""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress

from ovenbird.central.raft.bootstrap import has_other_leader
from ovenbird.central.raft.member import Member
from ovenbird.model.cluster import Cluster, Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.reports.raft_status import RaftStatus
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.raft.election_timer import MAX_HOLD_S, is_in_contact, is_waiting_for_leader
from ovenbird.process.daemons import daemon
from ovenbird.process.tasks import run_together

POLL_S = 0.25
"""Well below the default timer of 1 s."""


class ElectionHold:
    """Postpones one member's elections as needed."""

    def __init__(self, member: Member, current: Callable[[], Cluster], host: Host) -> None:
        self._member = member
        self._current = current
        self._host = host
        self._waiting: RaftStatus | None = None
        """The member's status while it is a follower without a leader."""
        self._has_other_leader = False

    async def run(self) -> None:
        """Run until cancelled. Other hosts are queried separately, because that can take longer than a timer."""
        await run_together(self._watch_member, self._look_for_leader)

    async def _watch_member(self) -> None:
        member, timer_ms = self._member, 0
        while True:
            await asyncio.sleep(POLL_S)
            if is_in_contact(member.contact, time.monotonic()) and member.latest.role != "candidate":
                timer_ms, self._waiting = 0, None
                continue
            with suppress(OvsdbError, OSError, OvenbirdError):
                status = await member.status()
                has_longer_timer, timer_ms = 0 < timer_ms < status.election_timer_ms, status.election_timer_ms
                was_waiting = self._waiting is not None
                self._waiting = status if is_waiting_for_leader(status) else None
                if self._waiting is not None and not was_waiting:  # its timer would expire before the next answer
                    self._has_other_leader = await self._finds_leader(status)
                if has_longer_timer or (self._waiting is not None and self._has_other_leader):
                    await self._restart_timeout()

    async def _look_for_leader(self) -> None:
        until_s = time.monotonic() + MAX_HOLD_S
        while True:
            status = self._waiting
            if status is None:
                until_s, self._has_other_leader = time.monotonic() + MAX_HOLD_S, False
            else:
                self._has_other_leader = time.monotonic() < until_s and await self._finds_leader(status)
            await asyncio.sleep(POLL_S)

    async def _finds_leader(self, status: RaftStatus) -> bool:
        return await has_other_leader(self._current(), self._host, self._member.database, status)

    async def _restart_timeout(self) -> None:
        """Start a follower's election timeout again, at twice its length. Later timeouts have the usual length."""
        await daemon.appctl(self._member.spec, "cluster/failure-test", "delay-election")
        await daemon.appctl(self._member.spec, "cluster/failure-test", "clear")
