"""Finds out whether a member's leader is dead, from the kernel of its host (ADR 0068). This module changes nothing."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress

from ovenbird.model.cluster import Database
from ovenbird.model.reports.raft_status import LeaderOpinion, RaftStatus
from ovenbird.ovsdb.connection import connections_to
from ovenbird.ovsdb.remotes import parse_remote
from ovenbird.process.system.tcp import is_listening
from ovenbird.process.waiting import wait_event

PROBE_S = 0.2
SILENT_PROBES = 3
"""A host is silent if it answers none of these. Their intervals add up to the default detection time of BFD."""
PROBES_PER_TIMER = 10
"""With a short election timer, the intervals are shorter, or the timer would expire almost as soon."""


async def examine_leader(
    status: Callable[[], Awaitable[RaftStatus]], is_inconsistent: Callable[[RaftStatus], bool]
) -> LeaderOpinion:
    """Return the opinion of the member that has this status. Raises `OvsdbError` or `OSError` without one."""
    before = after = await status()
    is_open: bool | None = True
    if before.is_serving and not before.is_leader:  # one that is still joining must neither stand nor be waited for
        # A firewall that is being reloaded, or a full conntrack table, drops or rejects only new connections.
        began_s, established = time.monotonic(), connections_to(parse_remote(before.leader_address).host)
        for connection in established:
            connection.send_echo()
        is_open = await _probe_repeatedly(before)
        after = await status()  # the log may have grown meanwhile
        if is_open is None and any(each.unacknowledged_s < time.monotonic() - began_s for each in established):
            is_open = True
        if is_open is False and any(one.is_connected for one in after.members if one.address == before.leader_address):
            is_open = True
    return LeaderOpinion(
        cid=before.cid,
        address=before.address,
        term=before.term,
        log_end=after.log_end,
        leader=before.leader_address,
        is_refused=is_open is False,
        is_silent=is_open is None,
        is_inconsistent=is_inconsistent(after),
        is_outdated=after.term != before.term,
    )


async def accepts_connections(raft_address: str) -> bool:
    """Return whether one probe shows quickly that a member is alive."""
    remote = parse_remote(raft_address)
    with suppress(OSError):  # includes TimeoutError
        async with asyncio.timeout(PROBE_S / 2):
            return await is_listening(remote.host, remote.port)
    return False


async def _probe_repeatedly(status: RaftStatus) -> bool | None:
    """Return whether the leader's port is open, or None if its host is silent. A late reply counts too.

    The kernel ignores the probes of a port whose queue is full, so a reply from that of another database shows that the
    server is only busy.
    """
    remote, replies = parse_remote(status.leader_address), dict[int, bool]()
    interval_s = min(PROBE_S, status.election_timer_ms / 1000 / PROBES_PER_TIMER)
    has_replied = asyncio.Event()

    async def probe(port: int) -> None:
        with suppress(OSError):
            replies[port] = await is_listening(remote.host, port)
            has_replied.set()

    probes, ports = [], {remote.port}
    try:
        for _ in range(SILENT_PROBES):
            probes += [asyncio.create_task(probe(port)) for port in ports]
            if await wait_event(has_replied, interval_s):
                break
            ports |= {database.raft_port for database in Database}
    finally:
        for task in probes:
            task.cancel()
    return replies.get(remote.port, True) if replies else None
