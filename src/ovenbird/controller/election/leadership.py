"""One candidate's part in the election, and the controller's only path for writing to NB.

It executes the decisions of `plan.election.leadership`. All NB writes go through `commit`, so every
transaction is fenced, and every confirmed transaction proves that this leader is working.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable, Coroutine
from dataclasses import replace
from typing import Any

from ovenbird.controller.election.views import NbView, PulseView, StoreView, Watchdog
from ovenbird.controller.events import (
    LEADERSHIP_CLAIM_FAILED,
    LEADERSHIP_LOST,
    LEADERSHIP_TAKEN,
    LEADERSHIP_WON,
    Events,
)
from ovenbird.controller.store.fence import (
    FENCE_INDEX,
    Trace,
    begin_fenced,
    claim_nb,
    commit_traced,
    raise_epoch,
    stamp,
    write_probe_in_store,
)
from ovenbird.controller.store.records import CLUSTER_UUID
from ovenbird.ovsdb import DeadlineExceeded, OvsdbError, Transaction, TransactionError, WaitFailed
from ovenbird.plan.election.heartbeat import ControllerHeartbeat, RecordSuspicion, Suspicion, takeover_evidence
from ovenbird.plan.election.leadership import (
    CONTROL_TABLE,
    CONTROL_UUID,
    Beat,
    CandidateState,
    Claim,
    Control,
    Decision,
    Idle,
    Queue,
    Resign,
    ResignReason,
    Tenure,
    Timers,
    decide,
    next_candidacy_s,
)
from ovenbird.plan.raft.peer_reports import INCONSISTENT
from ovenbird.process.waiting import wait_event

LOCK = "ovenbird_controller"
RELEASE_TIMEOUT_S = 2.0
REFUSED_S = 1.0
ANSWER_TIMEOUT_S = 1.0
"""How long the NB leader may take to respond before a forced takeover."""


class LeadershipLost(Exception):
    """The process is not, or is no longer, the leader. The write had no effect."""


class Leadership:
    """A candidate for active controller.

    Call `run` until cancelled, and `wake` when its inputs may have changed. `watchdog` monitors the reconciler.
    """

    def __init__(
        self,
        name: str,
        store: StoreView,
        nb: NbView,
        pulses: PulseView,
        events: Events,
        *,
        timers: Timers | None = None,
        clock: Callable[[], float] = time.monotonic,
        is_in_place: Callable[[], bool] = lambda: True,
    ) -> None:
        """With active-backup databases, `is_in_place` returns whether they are active on this host."""
        self.name = name
        self._may_lead = is_in_place
        self._timers = timers or Timers()
        self._store = store
        self._nb = nb
        self._pulses = pulses
        self._events = events
        self._clock = clock
        self.watchdog = Watchdog(clock)
        self._lock = store.client.lock(LOCK)
        self._control = Control()
        self.confirmed = Control()
        """The control row in NB after our last confirmed transaction."""
        self._tenure: Tenure | None = None
        self._failures = 0
        self._eligible_from_s = 0.0
        self._drop_lock = False
        self._checked_s = clock()
        self._paused_s = 0.0
        """Time between the last two iterations of the election loop."""
        self._doubt: Suspicion | None = None
        self._woken = asyncio.Event()
        self._writing = asyncio.Lock()
        self._jobs: dict[str, asyncio.Task[None]] = {}
        self._listeners: list[Callable[[], None]] = []

    @property
    def timers(self) -> Timers:
        """The election timers, scaled to the number of declared objects."""
        return self._timers.scaled_for(self._store.objects)

    @property
    def is_leader(self) -> bool:
        """Whether this process believes that it is the leader. The epoch check has the final say."""
        return self._tenure is not None

    @property
    def epoch(self) -> int | None:
        """Epoch of this process's leadership, or None if it is not the leader."""
        return self._tenure.epoch if self._tenure else None

    @property
    def holder(self) -> str:
        """Name of the leader according to NB, or "" if it is unknown."""
        seen = self._nb.control.holder if self._nb.control else ""
        return self.name if self._tenure is not None else seen

    @property
    def committed_revision(self) -> int:
        """The revision of the desired state that this leader last wrote to NB."""
        return self._control.revision

    def on_change(self, listener: Callable[[], None]) -> None:
        """Register a function to call when leadership is won or lost. It must not block."""
        self._listeners.append(listener)

    def wake(self) -> None:
        """Run the election logic again, because one of its inputs has changed."""
        self._woken.set()

    async def run(self) -> None:
        """Take part in the election until cancelled."""
        watcher = asyncio.create_task(self._watch_lock(), name="election-lock")
        try:
            while True:
                self._woken.clear()
                view = self._observe()
                self._paused_s, self._checked_s = view.now_s - self._checked_s, view.now_s
                await self._act(decide(view, self.timers))
                if self._drop_lock:
                    await self._release()
        finally:
            if self._tenure is not None:
                self._resign(ResignReason.STOPPED)
            for job in (watcher, *self._jobs.values()):
                job.cancel()
            await asyncio.gather(watcher, *self._jobs.values(), return_exceptions=True)
            self._jobs.clear()
            await self._release()

    async def commit(
        self,
        comment: str,
        fill: Callable[[Transaction], None] = lambda _: None,
        *,
        rows: int = 0,
        revision: int | None = None,
    ) -> None:
        """Commit a fenced NB transaction that `fill` populates with about `rows` rows, and record `revision` in NB.

        After LeadershipLost or TransactionError, nothing was written (`operation_index` includes the epoch check).
        After ConnectionLost or DeadlineExceeded, check the outcome before writing again.
        """
        async with self._writing:
            tenure = self._tenure
            if tenure is None:
                raise LeadershipLost("not the leader")
            # Increment even if the outcome stays unknown: a repeated value would change nothing and so prove nothing.
            self._control = control = replace(self._control, beat=self._control.beat + 1)
            if revision is not None:
                control = replace(control, revision=revision)
            txn = begin_fenced(tenure.epoch, comment)
            fill(txn)
            stamp(txn, control)
            sent_s = self._clock()
            self._set_tenure(tenure.epoch, in_flight_rows=rows)
            try:
                await self._send(txn, _trace(control), rows)
            except BaseException:
                # If a large write fails, the extra time that it was allowed does not count against the leader.
                allowed_s = min(self._clock() - sent_s, self.timers.row_s * rows)
                self._set_tenure(tenure.epoch, in_flight_rows=None, confirmed_s=tenure.confirmed_s + allowed_s)
                raise
            self._control = self.confirmed = control
            self._set_tenure(tenure.epoch, in_flight_rows=None, confirmed_s=self._clock())

    async def _send(self, txn: Transaction, trace: Trace, rows: int) -> None:
        timeout_s = self.timers.deadline_s + self.timers.row_s * rows
        client = self._nb.client
        try:
            await client.wait_connected(timeout_s=timeout_s)
            await commit_traced(client, txn, trace, timeout_s=timeout_s)
        except WaitFailed as error:
            if error.operation_index != FENCE_INDEX:
                raise
            self._resign(ResignReason.FENCED)
            raise LeadershipLost(str(error)) from error

    def _set_tenure(self, epoch: int, **fields: Any) -> None:
        if self._tenure is not None and self._tenure.epoch == epoch:
            self._tenure = replace(self._tenure, **fields)
            self._woken.set()

    def _observe(self) -> CandidateState:
        return CandidateState(
            now_s=self._clock(),
            lock_held=self._lock.held,
            store_epoch=self._store.epoch,
            nb=self._nb.control,
            tenure=self._tenure,
            eligible_from_s=self._eligible_from_s,
            can_read_all=self._store.is_readable,
            may_lead=self._may_lead(),
            busy_since_s=self.watchdog.busy_since_s,
            checked_s=self._checked_s,
            heartbeat=self._pulses.pulse,
            suspicion=self._doubt,
            takeovers=self._pulses.takeovers(),
        )

    async def _act(self, decision: Decision) -> None:
        match decision:
            case Claim():
                await self._claim(decision)
            case Resign(why=why):
                self._resign(why)
            case Beat():
                # Run it as a separate job, so that a lost lock is noticed even while NB does not respond.
                self._start("beat", self._beat())
                await self._sleep(None)
            case Queue(until_s=until_s):
                self._start("queue", self._queue())
                await self._sleep(until_s)
            case RecordSuspicion(heartbeat=pulse):
                self._start("doubt", self._probe_writes(pulse))
                await self._sleep(None)
            case Idle(until_s=until_s):
                await self._sleep(until_s)

    async def _sleep(self, until_s: float | None) -> None:
        if self._tenure is not None:
            # The leader wakes often enough to detect afterwards that it was suspended.
            latest_s = self._clock() + self.timers.pulse.beat_s
            until_s = latest_s if until_s is None else min(until_s, latest_s)
        await wait_event(self._woken, None if until_s is None else max(0.0, until_s - self._clock()))

    def _start(self, name: str, work: Coroutine[None, None, None]) -> None:
        if name in self._jobs:
            work.close()
            return
        job = asyncio.create_task(work, name=f"election-{name}")
        self._jobs[name] = job
        job.add_done_callback(lambda _: self._done(name))

    def _done(self, name: str) -> None:
        self._jobs.pop(name, None)
        self._woken.set()

    async def _beat(self) -> None:
        try:
            await self.commit("heartbeat")
        except (LeadershipLost, OvsdbError) as error:
            await _pause_if_persistent(error)

    async def _queue(self) -> None:
        with contextlib.suppress(OvsdbError):
            await self._store.client.wait_connected(timeout_s=self.timers.deadline_s)
            await self._lock.acquire()

    async def _probe_writes(self, pulse: ControllerHeartbeat) -> None:
        """Test whether the database accepts writes while the leader's heartbeat is stalled."""
        try:
            await self._store.client.transact(write_probe_in_store(pulse, self.name), timeout_s=self.timers.deadline_s)
        except OvsdbError:
            await asyncio.sleep(self.timers.retry_s)
        else:
            self._doubt = Suspicion(epoch=pulse.epoch, beat=pulse.beat, at_s=self._clock())

    async def _watch_lock(self) -> None:
        while True:
            await self._lock.changed()
            self._woken.set()

    async def _claim(self, claim: Claim) -> None:
        why = ResignReason.STORE_HUNG
        try:
            if not await self._raise_epoch(claim):
                return
            why = ResignReason.NB_HUNG
            txn, control = claim_nb(claim, self.name)
            await commit_traced(self._nb.client, txn, _trace(control), timeout_s=self.timers.deadline_s)
        except DeadlineExceeded as error:
            self._events.emit(LEADERSHIP_CLAIM_FAILED, epoch=claim.epoch, error=str(error))
            self._back_off(why)
        except OvsdbError as error:
            # The view was stale, another candidate was faster, or a server has just failed. Try again.
            self._events.emit(LEADERSHIP_CLAIM_FAILED, epoch=claim.epoch, error=str(error))
            await _pause_if_persistent(error)
            await self._sleep(self._clock() + self.timers.holdoff_s)
        else:
            self._failures = 0
            self._control = self.confirmed = control
            self._tenure = Tenure(epoch=claim.epoch, confirmed_s=self._clock())
            self._events.emit(LEADERSHIP_WON, epoch=claim.epoch)
            self._notify()

    async def _raise_epoch(self, claim: Claim) -> bool:
        """Become the holder in the Ovenbird database and take the lock. Return whether that succeeded."""
        stalled = claim.preempted
        if stalled is not None and not await self._nb_answers():
            return False
        taken = takeover_evidence(stalled, self._clock()) if stalled is not None else ""
        txn = raise_epoch(claim, self.name, taken=taken)
        try:
            trace = Trace("Cluster", CLUSTER_UUID, {"epoch": claim.epoch, "holder": self.name})
            await commit_traced(self._store.client, txn, trace, timeout_s=self.timers.deadline_s)
        except WaitFailed:
            if stalled is None:
                raise
            # The leader is alive, or another candidate was faster.
            await self._sleep(self._clock() + self.timers.retry_s)
            return False
        if stalled is not None:
            self._events.emit(LEADERSHIP_TAKEN, epoch=claim.epoch, evidence=taken)
            await self._lock.steal()
        return True

    async def _nb_answers(self) -> bool:
        """Whether the NB leader responds. A candidate that cannot write to NB must not force a takeover."""
        try:
            await self._nb.client.echo(timeout_s=ANSWER_TIMEOUT_S)
        except OvsdbError:
            await self._sleep(self._clock() + self.timers.retry_s)
            return False
        return True

    def _resign(self, why: ResignReason) -> None:
        if self._tenure is not None:
            epoch, self._tenure = self._tenure.epoch, None
            fields: dict[str, Any] = {"epoch": epoch, "why": why.value}
            if why is ResignReason.PAUSED:
                fields["paused_s"] = round(self._paused_s, 1)
            if (pulse := self._pulses.last) is not None and pulse.epoch > epoch:
                fields |= {"by": pulse.holder, "taken": pulse.taken}
            self._events.emit(LEADERSHIP_LOST, **fields)
            self._notify()
        self._back_off(why)

    def _back_off(self, why: ResignReason) -> None:
        self._failures += why.is_hang
        self._eligible_from_s = next_candidacy_s(why, self._failures, self._clock(), self.timers)
        self._drop_lock = why is not ResignReason.LOCK_LOST
        self._woken.set()

    async def _release(self) -> None:
        self._drop_lock = False
        if (queue := self._jobs.get("queue")) is not None:
            queue.cancel()
            await asyncio.wait((queue,))
        with contextlib.suppress(TimeoutError, OvsdbError):
            async with asyncio.timeout(RELEASE_TIMEOUT_S):
                await self._lock.release()

    def _notify(self) -> None:
        for listener in self._listeners:
            listener()


async def _pause_if_persistent(error: Exception) -> None:
    """Pause after an error that would recur. Each attempt is itself a change that wakes the candidates."""
    if isinstance(error, TransactionError) and INCONSISTENT in error.details:
        await asyncio.sleep(REFUSED_S)


def _trace(control: Control) -> Trace:
    """Return the trace of a leader's write. No two writes leave the same values in the control row."""
    return Trace(CONTROL_TABLE, CONTROL_UUID, {"external_ids": control.external_ids()})
