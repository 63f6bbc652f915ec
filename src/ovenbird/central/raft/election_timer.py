"""Adapts the Raft election timer of the databases that this host leads to the load on their servers.

It watches this host's own members. A follower processes the same data as its leader, so the next leader already knows
which timer is needed. `plan.raft.election_timer` computes the value. An idle server must never be queried often.
"""

import asyncio
import logging
import re
import time
from collections import deque
from collections.abc import Mapping
from pathlib import Path

from ovenbird.central.raft.member import Member
from ovenbird.model.cluster import Database
from ovenbird.model.layout import Layout
from ovenbird.model.reports.raft_status import RaftStatus
from ovenbird.ovsdb import DeadlineExceeded, OvsdbError
from ovenbird.plan.raft.election_timer import (
    MEMORY_S,
    UPSTREAM,
    Sample,
    is_caught_up,
    is_follower_behind,
    needed_ms,
    next_election_timer_ms,
    read_sample,
    reconnect_ms,
    wanted_timer_ms,
)
from ovenbird.process.daemons import daemon
from ovenbird.process.system.log_files import LogFollower
from ovenbird.process.waiting import async_attempts

ELECTION_TIMER_CHANGED = "election_timer.changed"
CHECK_INTERVAL_S = 0.5
"""Interval for checking file sizes. Growth upstream reaches this database within a second or two."""
QUERY_INTERVAL_S = 5.0
STEP_S = 0.02
STEP_TIMEOUT_S = 10.0
_CELLS = re.compile(r"\bcells:(\d+)")

_log = logging.getLogger(__name__)


class ElectionTimer:
    """Manages the election timer of one database."""

    def __init__(self, database: Database, members: Mapping[Database, Member], layout: Layout, least_ms: int) -> None:
        """`members` are this host's members, and `least_ms` is the configured election timer."""
        self._member = members[database]
        self._upstream = {layout.database_file(each): members[each] for each in UPSTREAM[database]}
        self._least_ms = least_ms
        self._samples: deque[Sample] = deque()
        self._sizes: dict[Path, int] = {}
        """The sizes of the upstream files whose members had caught up at the last check."""
        self._timer_ms = self._timer_index = 0
        """The timer that was last seen, and an index at or after the entry that set it."""
        self._log = LogFollower(self._member.spec.log)

    async def run(self) -> None:
        """Adjust the timer as needed until cancelled."""
        await self._member.ready.wait()
        self._log.appended()  # loading the database was not load
        asked_s = 0.0
        while True:
            if self._sample_load() or time.monotonic() - asked_s >= QUERY_INTERVAL_S:
                try:
                    await self._adjust()
                    asked_s = time.monotonic()
                except OvsdbError, OSError:
                    pass  # the server is busy or down, which is reported elsewhere; the next check retries
            await asyncio.sleep(CHECK_INTERVAL_S)

    def _sample_load(self) -> bool:
        """Sample the database files and the server log, and return whether they show load."""
        now_s = time.monotonic()
        while self._samples and self._samples[0].at_s < now_s - MEMORY_S:
            self._samples.popleft()
        sizes = {file: _size(file) for file, member in self._upstream.items() if is_caught_up(member.contact, now_s)}
        grown = max((size - self._sizes.get(file, size) for file, size in sizes.items()), default=0)
        self._sizes = sizes
        logged = self._log.appended()
        sample = read_sample(now_s, logged if self._member.ready.is_set() else "", grown)  # or it is joining again
        if sample.shows_load:
            self._samples.append(sample)
        return sample.shows_load

    async def _adjust(self) -> None:
        """If this member is the leader, move the timer to the needed value, one committed step at a time."""
        status = await self._status()
        if not status.is_leader:
            return
        cells = _CELLS.search(await daemon.appctl(self._member.spec, "memory/show"))
        needed = needed_ms(int(cells[1]) if cells else 0, self._samples)
        needed = max(needed, reconnect_ms(self._member.database, self._member.host_count))
        before_ms = status.election_timer_ms
        wanted_ms = wanted_timer_ms(needed, before_ms, self._least_ms)
        while status.is_leader and (step_ms := next_election_timer_ms(status.election_timer_ms, wanted_ms)) is not None:
            status = await self._step(step_ms)
        if status.election_timer_ms != before_ms:
            extra = {"database": self._member.database.value, "from_ms": before_ms, "to_ms": status.election_timer_ms}
            _log.info(ELECTION_TIMER_CHANGED, extra=extra)

    async def _status(self) -> RaftStatus:
        status = await self._member.status()
        # The log is shorter after a truncation or a recovery.
        if status.election_timer_ms != self._timer_ms or status.log_end <= self._timer_index:
            self._timer_ms, self._timer_index = status.election_timer_ms, status.log_end - 1
        return status

    async def _step(self, to_ms: int) -> RaftStatus:
        """Change the timer, and return the status once that is committed or leadership is lost. Raises OvsdbError."""
        spec, database = self._member.spec, self._member.database.value
        async for _ in async_attempts(STEP_TIMEOUT_S, STEP_S):
            if not (status := await self._status()).is_leader:
                return status
            if to_ms < status.election_timer_ms or not is_follower_behind(status, self._timer_index):
                break
        else:
            raise DeadlineExceeded(f"{database}: a follower does not have the current election timer yet")
        await daemon.appctl(spec, "cluster/change-election-timer", database, str(to_ms))
        async for _ in async_attempts(STEP_TIMEOUT_S, STEP_S):
            status = await self._status()
            if not status.is_leader or status.election_timer_ms == to_ms:
                return status
        raise DeadlineExceeded(f"{database}: election timer {to_ms} ms was not confirmed")


def _size(file: Path) -> int:
    try:
        return file.stat().st_size
    except OSError:
        return 0
