"""Keeps a returning member from starting an election before it knows its cluster's election timer.

A member learns the timer from the Raft log, so one that was away may have a shorter timer than the leader's heartbeat
interval. OVS 3.1 has no pre-vote: the member times out, its higher term deposes the leader, and the others wait for
their long timer before they elect another. This repeats once the member has caught up, because the new timer does not
move the deadline that is already running.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress

from ovenbird.central.inspect import has_other_leader
from ovenbird.central.member import Member
from ovenbird.model.cluster import Cluster, Host
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.raft.election_timer import MAX_HOLD_S, is_in_contact, is_waiting_for_leader
from ovenbird.process import daemon

POLL_S = 0.25
"""Well below the default timer of 1 s."""


async def hold_elections(member: Member, cluster: Cluster, host: Host) -> None:
    """Postpone the member's elections as needed until cancelled."""
    timer_ms, waiting_since_s = 0, None
    while True:
        await asyncio.sleep(POLL_S)
        if is_in_contact(member.contact, time.monotonic()):
            timer_ms, waiting_since_s = 0, None
            continue
        with suppress(OvsdbError, OSError):
            status = await member.status()
            has_longer_timer, timer_ms = 0 < timer_ms < status.election_timer_ms, status.election_timer_ms
            waiting_since_s = (waiting_since_s or time.monotonic()) if is_waiting_for_leader(status) else None
            is_waiting = waiting_since_s is not None and time.monotonic() - waiting_since_s < MAX_HOLD_S
            if has_longer_timer or (is_waiting and await has_other_leader(cluster, host, member.database, status.cid)):
                await _restart_timeout(member)


async def _restart_timeout(member: Member) -> None:
    """Start a follower's election timeout again, at twice its length. Later timeouts have the usual length."""
    await daemon.appctl(member.spec, "cluster/failure-test", "delay-election")
    await daemon.appctl(member.spec, "cluster/failure-test", "clear")
