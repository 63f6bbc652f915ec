"""The active controller's heartbeat in the Ovenbird database, which all candidates watch.

It has its own table and monitor, so that a heartbeat wakes only the election tasks of the central hosts. Heartbeats do
not use the connection for large transactions (`bulk_operations` of `Client`), and only one is in flight at a time. This
module makes no decisions.
"""

import asyncio
import contextlib
import time
from collections import deque
from collections.abc import Callable
from dataclasses import replace

from ovenbird.controller.events import Events
from ovenbird.controller.ovn.watch import Watch
from ovenbird.controller.store.fence import PULSE_TABLE, beat_in_store
from ovenbird.ovsdb import Client, OvsdbError, Replica
from ovenbird.ovsdb.session import Session
from ovenbird.plan.election.heartbeat import ControllerHeartbeat, HeartbeatTimers

BEAT_TIMEOUT_S = 30.0
"""Long, so that a heartbeat queued at a busy server is executed along with a candidate's test write, not cancelled."""


class PulseWatch(Watch[[]]):
    """A candidate's view of the heartbeat. An async context manager."""

    def __init__(
        self, client: Client, events: Events, timers: HeartbeatTimers, *, clock: Callable[[], float] = time.monotonic
    ) -> None:
        replica = Replica(client, {PULSE_TABLE: ("epoch", "holder", "beat", "taken")})
        super().__init__("pulse-watch", replica, events)
        self._client = client
        self._timers = timers
        self._clock = clock
        self._pulse: ControllerHeartbeat | None = None
        self._session: Session | None = None
        self._session_since_s = 0.0
        self._takeovers: deque[float] = deque()

    @property
    def pulse(self) -> ControllerHeartbeat | None:
        """The heartbeat, or None if it is unknown or there has never been one."""
        session = self._client.session
        if session is not self._session:
            # After a reconnect, it is unknown how long the heartbeat has been stalled, so start counting again.
            self._session, self._session_since_s = session, self._clock()
        if self._pulse is None or not self.replica.synced:
            return None
        if self._pulse.since_s >= self._session_since_s:
            return self._pulse
        return replace(self._pulse, since_s=self._session_since_s)

    @property
    def last(self) -> ControllerHeartbeat | None:
        """The last known heartbeat, which may be stale."""
        return self._pulse

    def takeovers(self) -> int:
        """Return the number of recent forced takeovers from a leader that had only just been elected."""
        while self._takeovers and self._takeovers[0] < self._clock() - self._timers.memory_s:
            self._takeovers.popleft()
        return len(self._takeovers)

    async def _pump(self) -> None:
        async for changes in self.replica.changes():
            before = self._pulse
            for row in changes.rows:
                if row.new is not None:
                    self._observe(row.new["epoch"], row.new["holder"], row.new["beat"], row.new["taken"])
            if self._pulse is not before:
                self._notify()

    def _observe(self, epoch: int, holder: str, beat: int, taken: str) -> None:
        before = self._pulse
        if before is not None and (before.epoch, before.beat) == (epoch, beat):
            return
        if before is not None and before.epoch != epoch and taken and before.beat < self._timers.settled_beats:
            self._takeovers.append(self._clock())
        self._pulse = ControllerHeartbeat(epoch=epoch, holder=holder, beat=beat, since_s=self._clock(), taken=taken)


async def send_heartbeats(client: Client, timers: HeartbeatTimers, epoch: Callable[[], int | None]) -> None:
    """Send heartbeats while this process is the active controller. `epoch` returns its epoch, or None."""
    beat, beaten = 0, None
    while True:
        await asyncio.sleep(timers.beat_s)
        current = epoch()
        if current is None:
            continue
        beat, beaten = (beat + 1 if current == beaten else 1), current
        # Ignore errors: either the epoch has ended, which the election detects, or the next heartbeat may succeed.
        with contextlib.suppress(OvsdbError):
            await client.transact(beat_in_store(current, beat), timeout_s=BEAT_TIMEOUT_S)
