"""Keeps a returning member from starting an election before it knows its cluster's election timer.

A member learns the timer from the Raft log, so one that was away may have a shorter timer than the leader's heartbeat
interval. OVS 3.1 has no pre-vote: the member times out, its higher term deposes the leader, and the others wait for
their long timer before they elect another. This repeats once the member has caught up, because the new timer does not
move the deadline that is already running.

A member that has become a candidate anyway, on a busy host or in a partition, raises its term faster than the others
can, and rejects every leader that they elect. Only a restart makes it a follower again.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable
from contextlib import suppress

from ovenbird.central.inspect import has_other_leader, lacks_committed_entries
from ovenbird.central.member import Member
from ovenbird.model.cluster import Cluster, Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.raft_status import RaftStatus
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.raft.election_timer import MAX_HOLD_S, is_in_contact, is_waiting_for_leader
from ovenbird.process import daemon
from ovenbird.process.repair_pause import repair_pause

CANDIDATE_RESTARTED = "database.candidate_restarted"
POLL_S = 0.25
"""Well below the default timer of 1 s."""
MAX_HOPELESS_ELECTIONS = 5
"""With equal timers, another member wins sooner."""
HOLD_INTERVAL = 1.25
"""In election timers. A member ignores vote requests for one timer after each hold, and times out after two."""

_log = logging.getLogger(__name__)


async def hold_elections(member: Member, current: Callable[[], Cluster], host: Host) -> None:
    """Postpone the member's elections as needed until cancelled."""
    timer_ms, waiting_since_s = 0, None
    term = hopeless = 0
    while True:
        await asyncio.sleep(POLL_S)
        if is_in_contact(member.contact, time.monotonic()):
            timer_ms, waiting_since_s, hopeless = 0, None, 0
            continue
        with suppress(OvsdbError, OSError, OvenbirdError):
            status, cluster = await member.status(), current()
            has_longer_timer, timer_ms = 0 < timer_ms < status.election_timer_ms, status.election_timer_ms
            waiting_since_s = (waiting_since_s or time.monotonic()) if is_waiting_for_leader(status) else None
            is_waiting = waiting_since_s is not None and time.monotonic() - waiting_since_s < MAX_HOLD_S
            if has_longer_timer or (is_waiting and await has_other_leader(cluster, host, member.database, status.cid)):
                await _restart_timeout(member)
            if status.role == "candidate" and status.term != term:
                term = status.term
                hopeless = hopeless + 1 if await lacks_committed_entries(cluster, host, member.database, status) else 0
                if hopeless >= MAX_HOPELESS_ELECTIONS and not repair_pause.is_active:
                    hopeless = 0
                    await _withdraw(member, status)


async def _withdraw(member: Member, candidate: RaftStatus) -> None:
    """Restart a candidate that cannot win, and keep it a follower until it hears from a leader."""
    _log.warning(CANDIDATE_RESTARTED, extra={"database": member.database.value, "term": candidate.term})
    await daemon.stop(member.spec)
    held_s = 0.0
    while True:
        await asyncio.sleep(POLL_S if held_s else POLL_S / 5)  # the first hold must come within one timer
        with suppress(OvsdbError, OSError):
            status = await member.status()
            if not is_waiting_for_leader(status) or status.sid != candidate.sid:
                return
            if time.monotonic() - held_s >= HOLD_INTERVAL * status.election_timer_ms / 1000:
                await _restart_timeout(member)
                held_s = time.monotonic()


async def _restart_timeout(member: Member) -> None:
    """Start a follower's election timeout again, at twice its length. Later timeouts have the usual length."""
    await daemon.appctl(member.spec, "cluster/failure-test", "delay-election")
    await daemon.appctl(member.spec, "cluster/failure-test", "clear")
