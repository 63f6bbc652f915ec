"""The loop that makes NB say what is declared, by the acting controller only.

What changed (declared objects, hosts, foreign hands in NB) is gathered while the last commit is under way; then a turn
compiles what it made dirty, compares with NB as it is, and commits the difference in one fenced transaction. The work
is that of the change. Behind it a slow audit compares everything, slice by slice; to find something is an event.
It must never write but through `Leadership.commit`, and never hold up many objects for the sake of one.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections.abc import Collection, Sequence

from ovenbird.controller.declared.fence import is_transient
from ovenbird.controller.declared.nb_watch import NbChange, NbWatch
from ovenbird.controller.declared.problems import ObjectProblem, Problems
from ovenbird.controller.declared.state import StateChange
from ovenbird.controller.declared.store import Store
from ovenbird.controller.election.leadership import Leadership, LeadershipLost
from ovenbird.controller.events import DRIFT_REPAIRED, NB_COMMITTED, NB_UNREACHABLE, Events
from ovenbird.controller.gateways.health import GatewayHealth
from ovenbird.controller.gateways.partition_groups import partitions_in_nb
from ovenbird.controller.gateways.partition_watch import PartitionWatch
from ovenbird.controller.gateways.planned_move import PlannedMove
from ovenbird.controller.gateways.scheduler import GatewayScheduler, Observation
from ovenbird.controller.gateways.view import GatewayView
from ovenbird.controller.reconcile.audit import differing, drift, whole_plan
from ovenbird.controller.reconcile.nb_options import missing_options, write_options
from ovenbird.controller.reconcile.realisation import Realisation
from ovenbird.controller.reconcile.steps import add_steps
from ovenbird.controller.reconcile.worklist import Worklist, halves
from ovenbird.model.cluster import Bfd
from ovenbird.model.objects import Key
from ovenbird.ovsdb import NotConnected, OvsdbError, SchemaError, Transaction, TransactionError
from ovenbird.plan.declared.rows import Plan
from ovenbird.plan.gateways.bfd_timers import bfd_timers
from ovenbird.plan.gateways.failback import Cause
from ovenbird.plan.gateways.hold_down import HoldDown
from ovenbird.plan.gateways.partition import PairFault, parse_partitions
from ovenbird.plan.northbound.compile import CompileContext, compile_object
from ovenbird.plan.northbound.diff import diff

AUDIT_EVERY_S = 60.0
IDLE_S = 1.0
"""Longest time after which the loop looks again by itself."""
RETRY_S = 0.5
"""After NB did not take a commit, for whatever reason that may pass."""


class Reconciler:
    """Keeps NB as declared while this process leads."""

    def __init__(
        self,
        store: Store,
        nb: NbWatch,
        leadership: Leadership,
        events: Events,
        sight: GatewayView,
        fitness: GatewayHealth,
        realisation: Realisation,
        *,
        audit_every_s: float = AUDIT_EVERY_S,
    ) -> None:
        self.problems = Problems(events)
        self.drift_repaired = 0
        """Objects whose rows had to be repaired since this process started."""
        self._store = store
        self._nb = nb
        self._leadership = leadership
        self._events = events
        self._audit_every_s = audit_every_s
        self._sight = sight
        self._planned_move = PlannedMove(store, leadership, sight, events, realisation.raised)
        self.fitness = fitness
        self.partition_watch = PartitionWatch(events, realisation.prompt, HoldDown.of(store.cluster.gateways))
        self._looked_s = -math.inf
        self._placing = GatewayScheduler(store.cluster, events)
        self._work = Worklist()
        self._place_again = False
        self._look_again = False
        self._epoch: int | None = None
        """Epoch for which NB was taken over."""
        self._woken = asyncio.Event()
        self._held_back: frozenset[Key] = frozenset()
        """Routers that were declared anew while they waited for a planned move, so that NB lacks what they are now."""
        store.subscribe(self._on_store)
        nb.subscribe(self._on_nb)
        leadership.on_change(self._woken.set)

    def _bfd(self) -> Bfd:
        return bfd_timers(self._store.cluster, self._sight.cpu_pressure(), time.time())

    # What changed.

    def _on_store(self, change: StateChange) -> None:
        if self._epoch is not None:
            self._work.change(change.objects)
            self._place_again = self._place_again or bool(change.nodes) or change.gateways
        self._woken.set()

    def _on_nb(self, change: NbChange) -> None:
        if self._epoch is None:
            return
        control, mine = change.control, (self._leadership.name, self._epoch)
        ours = change.is_one and control is not None and (control.holder, control.epoch) == mine
        if not ours:
            self._work.suspect(change.owners)
            self._woken.set()

    def recheck_gateways(self) -> None:
        """Look soon: another gateway may carry a router."""
        self._look_again = True
        self._woken.set()

    @property
    def knows(self) -> bool:
        """Whether NB's order was taken over for this epoch."""
        return self._epoch is not None and self._epoch == self._leadership.epoch

    def moved_to(self, router: str, gateway: str) -> Cause | None:
        """Return why we moved a router to a gateway, once; None when we did not."""
        return self._placing.cause(router, gateway, time.monotonic())

    def between(self, one: str, other: str) -> PairFault | None:
        """Return what is wrong between two gateways, or may be."""
        return self.partition_watch.between(one, other)

    def first_gateway(self, router: str) -> str:
        """Return the gateway that should carry a router; "" when it has none."""
        return self._placing.placement.first(router)

    # Turns.

    async def run(self) -> None:
        """Reconcile for ever."""
        self._step_down()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._audits())
            while True:
                await self._sleep()
                try:
                    with self._leadership.watchdog:
                        await self._turn()
                except LeadershipLost:
                    self._step_down()
                    self.problems.forget()
                except OvsdbError as error:
                    # The outcome is unknown, or NB is gone: what to do follows from what NB then holds.
                    self._events.emit(NB_UNREACHABLE, error=str(error))
                    await asyncio.sleep(RETRY_S)
                    self._woken.set()

    async def _sleep(self) -> None:
        retry_s = self.problems.next_retry_s() if self._epoch is not None else None  # in a pause nothing is tried
        timeout_s = math.inf if retry_s is None else max(0.0, retry_s - time.monotonic())
        timeout_s = min(timeout_s, IDLE_S, self._look_again_s)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._woken.wait()
        self._woken.clear()

    async def _turn(self) -> None:
        if self._placing.waiting_moves.routers:
            await self._planned_move.wait_finished()
        if not self._leadership.is_leader:
            self._step_down()
            self.problems.forget()
        if not (self._leadership.is_leader and self._nb.synced and self._store.synced):
            return
        if self._store.paused:
            self._step_down()  # afterwards everything is compared, as by a new leader
            return
        await self._nb.settle(self._leadership.confirmed)
        if self._epoch != self._leadership.epoch:
            await self._take_over()
        self._place()
        self._work.again(self.problems.due(time.monotonic()))
        await self._process_worklist()

    def _place(self) -> None:
        """Look where routers' gateways should be, if that may have changed."""
        if self._place_again or self._work.may_move_routers(self._store.state.inventory):
            self._place_again = self._look_again = False
            self._work.again(self._placing.update(self._store.state, self._observe(anew=True)))
        elif self._look_again or time.monotonic() - self._looked_s >= min(IDLE_S, self._look_again_s):
            self._look_again = False
            self._work.again(self._placing.reevaluate(self._store.state, self._observe()))

    async def _process_worklist(self) -> None:
        """Do the work there is. Of many planned moves only a few: the other routers' turn comes when these are over."""
        moves, later = self._placing.take_waiting_moves(), self._placing.waiting_moves.routers
        taken = self._work.take(self._store.inventory)
        batch, new = taken.without(later), self._held_back | taken.changed
        self._held_back = new & later
        revision = None if self._held_back else self._store.revision
        if later:
            self._work.again(later)
            self._woken.set()
        options = missing_options(self._nb.replica, self._bfd())
        if not batch.owners and not options and revision == self._leadership.committed_revision:
            return
        try:
            async with self._planned_move.during(moves):
                await self._realise(batch.owners, batch.suspects, revision)
        except OvsdbError:
            self._work.again(batch.declared)
            self._work.suspect(batch.suspects)
            self._held_back = new
            raise

    @property
    def _look_again_s(self) -> float:
        return min(self.fitness.next_check_s, self.partition_watch.next_check_s)

    def _observe(self, *, anew: bool = False) -> Observation:
        self._looked_s = time.monotonic()
        self.partition_watch.update(self._sight.hosts(self._placing.placement), self._looked_s)
        self.fitness.evaluate(self._store.state, self._looked_s, anew=anew)
        gateways, now_s = self._sight.observe()
        unfit, measured = self.fitness.unhealthy, self.fitness.measurements
        return Observation(
            gateways, self._sight.active_gateways(), now_s, unfit, self.partition_watch.partitions, measured
        )

    def _step_down(self) -> None:
        self._epoch = None
        self._held_back = frozenset()
        self.fitness.reset()

    async def _take_over(self) -> None:
        """Find out what the leader before left undone; nothing is written to NB before that."""
        epoch = self._leadership.epoch
        self._work.clear()
        self._place_again = False
        self._epoch = epoch
        self.partition_watch.restore(parse_partitions(partitions_in_nb(self._store.inventory, self._nb.index)))
        self._placing.take_over(self._store.state, self._nb.index, self._observe(anew=True))
        complete = self._nb.last_control.revision == self._store.revision
        found = await self._audit()
        # Differences are drift only if NB was said to hold this very revision.
        (self._work.suspect if complete else self._work.again)(found)

    # Making NB so.

    def _context(self) -> CompileContext:
        return CompileContext(placement=self._placing.placement, underlay_mtu=self._store.cluster.underlay_mtu)

    def _plan(self, owners: Collection[Key]) -> Plan:
        self._leadership.watchdog.mark()
        context, inventory = self._context(), self._store.inventory
        return diff(owners, {key: compile_object(key, inventory, context) for key in owners}, self._nb.index)

    async def _realise(self, owners: Collection[Key], suspects: Collection[Key], revision: int | None) -> None:
        """Commit what these objects need, and say that NB holds the revision, if that is known."""
        repairs = self._plan(suspects) if suspects else Plan()
        repaired = [key for key in sorted(suspects) if self._plan((key,))] if repairs else []
        try:
            await self._commit(owners, revision)
        except (TransactionError, SchemaError) as error:
            if is_transient(error):
                raise
            # One of them is refused. Its problem must not be that of the others: they go in parts, the revision last.
            for part in halves(owners):
                await self._isolate(part)
            await self._leadership.commit("revision", revision=revision)
        if repairs:
            self._report(repairs, repaired)

    async def _isolate(self, owners: Collection[Key]) -> None:
        await self._nb.settle(self._leadership.confirmed)
        try:
            await self._commit(owners, None)
        except (TransactionError, SchemaError) as error:
            if is_transient(error):
                raise
            if len(owners) > 1:
                for part in halves(owners):
                    await self._isolate(part)
            else:
                trouble = ObjectProblem("refused", str(error))
                self.problems.record(owners, {key: (trouble,) for key in owners}, time.monotonic())

    async def _commit(self, owners: Collection[Key], revision: int | None) -> None:
        plan = self._plan(owners)
        if not (self._store.synced and self._nb.synced):
            # Since this turn began one of both was lost. What is not known must not be taken for not declared.
            raise NotConnected("the declared state or NB is not current")
        due = missing_options(self._nb.replica, self._bfd())
        if plan or due or revision not in (None, self._leadership.committed_revision):
            await self._write(plan, due, revision)
        self._record_problems(owners, plan)

    async def _write(self, plan: Plan, options: dict[str, dict[str, str]], revision: int | None) -> None:
        def fill(txn: Transaction) -> None:
            add_steps(txn, plan.steps)
            write_options(txn, options)

        started_s = time.monotonic()
        comment = f"{self._leadership.name} epoch {self._leadership.epoch} revision {revision}"
        await self._leadership.commit(comment, fill, rows=len(plan.steps), revision=revision)
        self._leadership.watchdog.mark()
        took_ms = round(1000 * (time.monotonic() - started_s))
        self._events.emit(NB_COMMITTED, revision=revision, steps=len(plan.steps), took_ms=took_ms)

    def _record_problems(self, owners: Collection[Key], plan: Plan) -> None:
        found: dict[Key, tuple[ObjectProblem, ...]] = {}
        for conflict in plan.conflicts:
            trouble = ObjectProblem(conflict.kind.value, conflict.detail)
            found[conflict.owner] = (*found.get(conflict.owner, ()), trouble)
        for key, troubles in self._placing.troubles.items():
            if key in owners:
                found[key] = (*found.get(key, ()), *troubles)
        self.problems.record(owners, found, time.monotonic())

    def _report(self, repairs: Plan, repaired: Sequence[Key]) -> None:
        self.drift_repaired += len(repaired)
        self._events.emit(DRIFT_REPAIRED, **drift(repairs, repaired))

    # Comparing everything.

    async def _audits(self) -> None:
        while True:
            await asyncio.sleep(self._audit_every_s)
            if self.knows and self._nb.synced:
                self._work.suspect(await self._audit())
                self._woken.set()

    async def audit(self) -> Plan:
        """Return what a full audit would do to NB, and do none of it. LeadershipLost: only the acting controller knows.

        What was declared but not yet written counts too; wait for the revision first.
        """
        if not (self.knows and self._nb.synced and self._store.synced):
            raise LeadershipLost("not the acting controller, or not up to date")
        await self._nb.settle(self._leadership.confirmed)
        return await whole_plan(self._everything(), self._plan)

    async def _audit(self) -> set[Key]:
        """Return the objects whose rows in NB are not as they should be."""
        return await differing(self._everything(), self._plan)

    def _everything(self) -> set[Key]:
        """Return what is declared, and what has rows in NB."""
        return {declared.key for declared in self._store.inventory} | set(self._nb.index.owners())
