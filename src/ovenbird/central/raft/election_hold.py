"""Keeps a member from holding elections that it cannot win. OVS 3.1 has no pre-vote, so each raises its term.

A member with a higher term deposes the leader when it returns, and rejects every leader that the others elect until
they have caught up with its term. With five members, that takes up to four elections.

A member learns the election timer from the Raft log, so one that was away may also have a shorter timer than the
leader's heartbeat interval. It times out even after it has caught up, because the new timer does not move the deadline
that is already running.

The election of a follower without a leader can be postponed. One that has just lost its leader is left alone, because
only a failed election makes it disconnect its clients. Only a restart makes a candidate a follower again. A large
database takes long to load, so a partition must have lasted: a short one may be that of a switch between all hosts.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable
from contextlib import suppress

from ovenbird.central.raft.bootstrap import is_partitioned, lacks_committed_entries, may_have_other_leader
from ovenbird.central.raft.member import Member
from ovenbird.install.programs import version_in
from ovenbird.model.cluster import Cluster, Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.reports.raft_status import RaftStatus
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.capabilities import has_pre_vote
from ovenbird.plan.raft.election_timer import MAX_HOLD_S, is_in_contact, is_waiting_for_leader
from ovenbird.plan.raft.quorum import majority
from ovenbird.plan.repairs import policy
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.repairs import repairs
from ovenbird.process.progress import working_process
from ovenbird.process.tasks import run_together

CANDIDATE_RESTARTED = "database.candidate_restarted"
POLL_S = 0.25
"""Well below the default timer of 1 s."""
MAX_HOPELESS_ELECTIONS = 5
"""With equal timers, another member wins sooner."""
LOST_ELECTIONS_S = 5.0
"""A candidate that returns from a partition of this length has already lost its elections."""
HOLD_INTERVAL = 1.25
"""In election timers. A member ignores vote requests for one timer after each hold, and times out after two."""

_log = logging.getLogger(__name__)


class ElectionHold:
    """Postpones one member's elections as needed."""

    def __init__(self, member: Member, current: Callable[[], Cluster], host: Host) -> None:
        self._member = member
        self._current = current
        self._host = host
        self._waiting: RaftStatus | None = None
        """The member's status while it is a follower without a leader."""
        self._has_other_leader = False
        self._is_outvoted = False
        """Whether it was restarted because it lacks committed entries, and has not had a leader since."""
        self._held_s = 0.0
        self._partitioned_s: float | None = None
        """Since when a candidate has been partitioned."""
        self._term = self._hopeless = 0

    async def run(self) -> None:
        """Run until cancelled. Other hosts are queried separately, because that can take longer than a timer."""
        await run_together(self._watch_member, self._look_for_leader)

    async def _has_pre_vote(self) -> bool:
        return has_pre_vote(version_in(await daemon.appctl(self._member.spec, "version")))

    async def _watch_member(self) -> None:
        member, timer_ms = self._member, 0
        while True:
            await asyncio.sleep(POLL_S)
            if not member.is_candidate:
                self._partitioned_s = None
            if is_in_contact(member.contact, time.monotonic()) and not member.is_candidate:
                timer_ms, self._waiting, self._hopeless = 0, None, 0
                continue
            with suppress(OvsdbError, OSError, OvenbirdError):
                status = await member.status()
                has_longer_timer, timer_ms = 0 < timer_ms < status.election_timer_ms, status.election_timer_ms
                self._waiting = status if is_waiting_for_leader(status) else None
                self._is_outvoted = self._is_outvoted and self._waiting is not None
                if has_longer_timer or (self._waiting is not None and self._is_hold_due(status)):
                    await self._restart_timeout()
                if member.is_candidate and not await self._has_pre_vote():
                    await self._check_candidate(status)

    def _is_hold_due(self, status: RaftStatus) -> bool:
        connected = sum(one.is_connected and not one.is_self for one in status.members)
        is_minority = 1 + connected < majority(len(status.members))
        if self._has_other_leader or (is_minority and not connected):
            return True
        # Its vote may be needed.
        has_paused = time.monotonic() - self._held_s >= HOLD_INTERVAL * status.election_timer_ms / 1000
        return has_paused and (is_minority or self._is_outvoted)

    async def _look_for_leader(self) -> None:
        until_s = time.monotonic() + MAX_HOLD_S
        while True:
            status = self._waiting
            if status is None or not any(one.is_connected and not one.is_self for one in status.members):
                # After a partition, the first connection need not be the one to the leader.
                until_s = time.monotonic() + MAX_HOLD_S
                self._has_other_leader = status is not None and len(status.members) > 1
            else:
                self._has_other_leader = time.monotonic() < until_s and await may_have_other_leader(
                    self._current(), self._host, self._member.database, status
                )
            await asyncio.sleep(POLL_S)

    async def _check_candidate(self, status: RaftStatus) -> None:
        if await is_partitioned(status):
            self._partitioned_s = self._partitioned_s or time.monotonic()
            await self._restart(policy.PARTITIONED, status, time.monotonic() - self._partitioned_s)
            return
        if self._partitioned_s is not None and time.monotonic() - self._partitioned_s >= LOST_ELECTIONS_S:
            self._term, self._hopeless = 0, MAX_HOPELESS_ELECTIONS  # provided that the others went on without it
        self._partitioned_s = None
        if status.term != self._term:
            is_behind = await lacks_committed_entries(self._current(), self._host, self._member.database, status)
            # One that is still working through the leader's messages may yet catch up.
            is_idle = working_process(self._member.spec.pids) is None
            self._term, self._hopeless = status.term, self._hopeless + is_idle if is_behind else 0
            if self._hopeless < MAX_HOPELESS_ELECTIONS:
                return
            # While the other hosts were asked, it may have found a leader, as it does after the outage of a switch.
            status = await self._member.status()
            if status.role == "candidate" and await self._restart(policy.OUTVOTED, status):
                self._hopeless, self._is_outvoted = 0, True

    async def _restart(self, rule: policy.Rule, status: RaftStatus, lasted_s: float = 0.0) -> bool:
        """Make the member a follower without a leader, if the policy agrees. Its supervisor starts the server."""
        if not await repairs.make(rule, self._member.spec, lasted_s):
            return False
        _log.warning(CANDIDATE_RESTARTED, extra={"database": self._member.database.value, "term": status.term})
        self._held_s = 0.0
        return True

    async def _restart_timeout(self) -> None:
        """Start a follower's election timeout again, at twice its length. Later timeouts have the usual length."""
        await daemon.appctl(self._member.spec, "cluster/failure-test", "delay-election")
        await daemon.appctl(self._member.spec, "cluster/failure-test", "clear")
        self._held_s = time.monotonic()
