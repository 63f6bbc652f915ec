"""The loop with which the active controller reconciles NB with the desired state.

Changes to declared objects, hosts and NB are collected while the previous commit is in flight. Each iteration compiles
the affected objects, compares them with NB, and commits the difference in one fenced transaction, so the work is
proportional to the change. A slow background audit compares everything in slices, and any drift that it finds is an
event. A large batch is planned by a child process, and a failover is written ahead of it (ADR 0069).

The reconciler must write NB only through `Leadership.commit`, and must never let one object block others.
"""

import asyncio
import math
import time
from collections.abc import Collection, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from ovenbird.controller.election.leadership import Leadership, LeadershipLost
from ovenbird.controller.events import DRIFT_REPAIRED, NB_COMMITTED, NB_UNREACHABLE, Events
from ovenbird.controller.gateways.placement import GatewayPlacement, add_edits, placement_in_nb
from ovenbird.controller.gateways.planned_move import PlannedMove
from ovenbird.controller.gateways.replication import ConnectionCopy
from ovenbird.controller.gateways.sb_priorities import copy_priorities
from ovenbird.controller.gateways.view import GatewayView
from ovenbird.controller.ovn.nb_watch import NbChange, NbWatch
from ovenbird.controller.reconcile.audit import differing, drift, whole_plan
from ovenbird.controller.reconcile.load_balancers import Holders
from ovenbird.controller.reconcile.migration import Arrivals
from ovenbird.controller.reconcile.realisation import Realisation
from ovenbird.controller.reconcile.steps import add_steps, current_bfd, missing_options, write_options
from ovenbird.controller.reconcile.unreachable_targets import UnreachableTargets
from ovenbird.controller.reconcile.worklist import Batch, Worklist, halves
from ovenbird.controller.store.fence import is_transient
from ovenbird.controller.store.problems import ObjectProblem, Problems
from ovenbird.controller.store.state import StateChange
from ovenbird.controller.store.store import Store
from ovenbird.model.cluster import Bfd
from ovenbird.model.errors import Unavailable
from ovenbird.model.objects.kinds import Cluster as Settings
from ovenbird.model.objects.kinds import Key
from ovenbird.ovsdb import Client, NotConnected, OvsdbError, SchemaError, Transaction, TransactionError
from ovenbird.plan.gateways.bfd_timers import STEP_S, bfd_timers, step_towards
from ovenbird.plan.gateways.health.partition import PairFault
from ovenbird.plan.gateways.values import Cause
from ovenbird.plan.northbound.bfd_watch import BFD_WATCH
from ovenbird.plan.northbound.compile import CompileContext, compile_object
from ovenbird.plan.northbound.diff import diff
from ovenbird.plan.northbound.earlier_orders import EARLIER_ORDERS
from ovenbird.plan.objects.rows import Placement, Plan
from ovenbird.process.background import CHANGING
from ovenbird.process.forked import in_child
from ovenbird.process.waiting import wait_event

AUDIT_EVERY_S = 60.0
IDLE_S = 1.0
"""Maximum time between iterations."""
RETRY_S = 0.5
"""Delay after a transient failure of an NB commit."""
LARGE_BATCH = 1000
"""The number of objects whose plan takes about 0.1 s."""
MAX_RESTARTS = 3
"""A large batch that has been overtaken this often is planned at once, because every later change waits for it."""


class _Plans(NamedTuple):
    """The changes that a batch needs."""

    whole: Plan
    repairs: Plan
    """The part that is drift."""
    repaired: Sequence[Key]


class _Overtaken(Exception):
    """Something more important has happened while a batch was planned."""


class Reconciler:
    """Reconciles NB while this process is the active controller."""

    def __init__(  # noqa: PLR0913
        self,
        store: Store,
        nb: NbWatch,
        leadership: Leadership,
        events: Events,
        gateways: GatewayView,
        realisation: Realisation,
        holders: Holders,
        *,
        sb: Client,
        arrivals: Arrivals,
        unreachable: UnreachableTargets,
        audit_every_s: float = AUDIT_EVERY_S,
    ) -> None:
        self.problems = Problems(events)
        self.drift_repaired = 0
        """Number of objects whose rows were repaired since this process started."""
        self._store = store
        self._nb = nb
        self._sb = sb
        self._leadership = leadership
        self._events = events
        self._audit_every_s = audit_every_s
        self._gateways = gateways
        self._holders = holders
        self._arrivals = arrivals
        self._unreachable = unreachable
        self._names = store.cluster.chassis_names
        self._capabilities = nb.capabilities
        self._planned_move = PlannedMove(store, leadership, gateways, events, realisation.raised, self.recheck_gateways)
        self._connection_copy = ConnectionCopy(store, leadership, gateways, events)
        self._scheduler = GatewayPlacement(store, gateways, events, realisation.prompt, self._planned_move)
        self._checked_s = self._bfd_written_s = -math.inf
        self._work = Worklist()
        self._recheck = False
        self._restarts = 0
        self._is_urgent = False
        """Whether routers are down until the priorities have reached SB. It outlasts a failed write."""
        self._epoch: int | None = None
        """The epoch for which the takeover of NB has been done."""
        self._woken = asyncio.Event()
        self._held_back: frozenset[Key] = frozenset()
        """Changed objects that are queued again, such as routers that wait for a planned move. NB is out of date."""
        store.subscribe(self._on_store)
        nb.subscribe(self._on_nb)
        leadership.on_change(self._woken.set)

    def _bfd(self) -> Bfd:
        wanted = bfd_timers(self._store.cluster, self._gateways.cpu_pressure(), time.time())
        if (current := current_bfd(self._nb.replica)) is None:
            return wanted
        is_early = wanted.detect_ms > current.detect_ms and time.monotonic() - self._bfd_written_s < STEP_S
        return current if is_early else step_towards(wanted, current)

    # Collecting changes.

    def _on_store(self, change: StateChange) -> None:
        if self._epoch is not None:
            self._work.change(change.objects)
            self._recheck = self._recheck or bool(change.nodes) or change.gateways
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
        """Schedule a placement check, because a router's active gateway may have changed."""
        self._recheck = True
        self._woken.set()

    def recheck_migrations(self) -> None:
        """Schedule an iteration if a migrating guest may have arrived."""
        if self._arrivals.migrating:
            self._woken.set()

    @property
    def has_taken_over(self) -> bool:
        """Whether the gateway priorities in NB have been taken over for the current epoch."""
        return self._epoch is not None and self._epoch == self._leadership.epoch

    def moved_to(self, router: str, gateway: str) -> Cause | None:
        """Return why the controller moved a router to a gateway, or None if it did not. Each cause is returned once."""
        return self._scheduler.cause(router, gateway)

    def between(self, one: str, other: str) -> PairFault | None:
        """Return the fault that explains why a router went from one gateway to the other."""
        return self._gateways.state.pairs.fault_between(one, other)

    def first_gateway(self, router: str) -> str:
        """Return the gateway on which a router should be active, or "" if it has none."""
        return self._scheduler.orders.first(router)

    # The main loop.

    async def run(self) -> None:
        """Reconcile until cancelled."""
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
                except _Overtaken:
                    self._woken.set()
                except OvsdbError as error:
                    # The outcome is unknown or NB is unreachable. The next iteration works from NB's actual content.
                    self._events.emit(NB_UNREACHABLE, error=str(error))
                    await asyncio.sleep(RETRY_S)
                    self._woken.set()

    async def _sleep(self) -> None:
        retry_s = self.problems.next_retry_s() if self._epoch is not None else None  # no retries while paused
        timeout_s = math.inf if retry_s is None else max(0.0, retry_s - time.monotonic())
        timeout_s = min(timeout_s, IDLE_S, self._gateways.state.recheck_s)
        await wait_event(self._woken, timeout_s)
        self._woken.clear()

    async def _turn(self) -> None:
        if not self._leadership.is_leader:
            self._step_down()
            self.problems.forget()
        if not (self._leadership.is_leader and self._nb.synced and self._store.synced):
            return
        if self._store.paused:
            self._step_down()  # on resume, compare everything like a new leader
            return
        await self._nb.settle(self._leadership.confirmed)
        if self._epoch != self._leadership.epoch:
            await self._take_over()
        if self._work.changes >= LARGE_BATCH:
            await self._find_dependents()
        self._place()
        self._work.again(self._holders.follow() | self._arrivals.follow())
        self._work.again(self._unreachable.follow(self._holders.announced))
        if self._capabilities != self._nb.capabilities:  # the schema was converted, which changes the rules for DNS
            self._capabilities = self._nb.capabilities
            self._work.again(network.key for network in self._store.inventory.of_kind("Network").values())
        self._work.again(self.problems.due(time.monotonic()))
        await self._process_worklist()
        if self._is_urgent:
            await self._nb.settle(self._leadership.confirmed)
            self._is_urgent = False
            in_nb = placement_in_nb(self._store.inventory, self._nb.index, self._names)
            await copy_priorities(self._sb, in_nb, self._names)
        await self._planned_move.delete_leftovers()

    async def _find_dependents(self) -> None:
        """Queue the objects that depend on a large change, and find them in a thread."""
        work, self._work = self._work, Worklist()
        with self._store.state.snapshot() as frozen:
            batch = await CHANGING.run(lambda: work.take(frozen.inventory))
        self._work.put_back(batch)
        self._held_back |= batch.changed

    def _place(self) -> None:
        """Recompute the placement of routers on gateways if it may have changed."""
        if not self._store.synced:
            return  # the replica is empty until it has been read again, which must not delete the placement
        is_due = time.monotonic() - self._checked_s >= min(IDLE_S, self._gateways.state.recheck_s)
        if is_due or self._recheck or self._scheduler.has_new_ports:
            self._work.place(self._decide_placement())

    def _decide_placement(self) -> frozenset[Key]:
        self._recheck = False
        self._checked_s = time.monotonic()
        decided = self._scheduler.decide()
        self._is_urgent |= decided.is_urgent
        return decided.changed

    async def _process_worklist(self) -> None:
        """Process the worklist. Planned moves are done a few at a time, and the other routers wait for their turn."""
        scheduler = self._scheduler
        held = await self._connection_copy.held_ports(scheduler.orders.waiting.values())
        held |= scheduler.ports_awaiting_sessions()
        is_next_due = scheduler.orders.waiting and self._planned_move.can_begin()
        moves = scheduler.begin_moves(held) if is_next_due else ()
        later = scheduler.waiting_routers()
        taken = self._work.take(self._store.inventory)
        batch = taken.without(later)
        changed = self._held_back | taken.changed
        self._held_back = changed & later
        revision = None if self._held_back else self._store.revision
        self._work.place(later)
        self._work.edit(taken.edited & later)
        is_moving = bool(moves) or self._is_urgent
        if (first := self._placement_alone(batch, is_moving=is_moving)) is not None:
            self._work.put_back(replace(batch, placed=frozenset()))
            self._woken.set()
            self._held_back, batch, revision = changed, first, None

        is_due = batch.owners or scheduler.pending_edits() or missing_options(self._nb.replica, self._bfd())
        if not is_due and revision == self._leadership.committed_revision:
            return
        try:
            async with self._planned_move.during(moves):
                await self._realise(batch, revision, may_fork=not is_moving)
        except OvsdbError, _Overtaken:
            self._work.put_back(batch)
            self._held_back = changed
            raise

    def _placement_alone(self, batch: Batch, *, is_moving: bool) -> Batch | None:
        """Return the part of a large batch that moves routers, if it is to be written first."""
        if len(batch.owners) < LARGE_BATCH:
            return None
        moved = frozenset(filter(self._is_established, batch.placed))
        # An edited router needs the rows of its dependents, such as the policy that protects its security groups.
        if not (moved or is_moving) or moved & batch.edited:
            return None
        owners = moved | (batch.placed & {EARLIER_ORDERS, BFD_WATCH})
        return Batch(owners, frozenset(), placed=owners)

    def _is_established(self, key: Key) -> bool:
        """Return whether an object is both declared and in NB."""
        return self._store.inventory.get(key) is not None and any(self._nb.index.rows_of(key))

    def _step_down(self) -> None:
        self._epoch = None
        self._held_back = frozenset()
        self._scheduler.step_down()

    async def _take_over(self) -> None:
        """Find the work that the previous leader left undone. Nothing is written to NB before that."""
        epoch = self._leadership.epoch
        self._work.clear()
        self._epoch = epoch
        self._scheduler.take_over(self._nb.index)
        self._work.place(self._decide_placement())
        self._holders.take_over()
        self._arrivals.take_over()
        self._unreachable.take_over(self._holders.announced)
        self._capabilities = self._nb.capabilities
        complete = self._nb.last_control.revision == self._store.revision
        differences = await self._audit()
        # Differences count as drift only if NB claims to contain exactly this revision.
        if complete:
            self._work.suspect(differences)
        else:
            self._work.edit(differences)

    # Writing to NB.

    def _context(self) -> CompileContext:
        # The configuration follows the Cluster only when the agent restarts. NB would then seem to have drifted.
        settings = self._store.inventory.spec(Settings, self._store.cluster.name) or self._store.cluster
        return CompileContext(
            placement=self._scheduler.orders.placement,
            underlay_mtu=settings.underlay_mtu,
            announced=self._holders.announced,
            excluded=self._unreachable.excluded,
            arrived=self._arrivals.ports,
            capabilities=self._capabilities,
            names=self._names,
            manages_foreign_routers=self._store.cluster.manage_foreign_routers,
        )

    def _plan(self, owners: Collection[Key]) -> Plan:
        self._leadership.watchdog.mark()
        context, inventory = self._context(), self._store.inventory
        desired = {key: compile_object(key, inventory, context) for key in owners}
        return diff(owners, desired, self._nb.index)

    def _plan_to_write(self, owners: Collection[Key]) -> Plan:
        if not (self._store.synced and self._nb.synced):
            # A replica lost sync during this iteration. Unknown objects must not be treated as deleted.
            raise NotConnected("the replica of the desired state or of NB is not in sync")
        return self._plan(owners)

    def _plans(self, batch: Batch) -> _Plans:
        whole = self._plan_to_write(batch.owners)
        repairs = self._plan(batch.suspects) if whole and batch.suspects else Plan()
        return _Plans(whole, repairs, [key for key in sorted(batch.suspects) if self._plan((key,))] if repairs else [])

    async def _plans_from_child(self, batch: Batch) -> _Plans:
        """Go on deciding the placement while a child process plans. Raises `_Overtaken` if a router must change."""
        planning = asyncio.create_task(in_child(partial(self._plans, batch)), eager_start=True)
        planning.add_done_callback(lambda _: self._woken.set())
        try:
            while not planning.done():
                await wait_event(self._woken, min(IDLE_S, self._gateways.state.recheck_s))
                self._woken.clear()
                self._leadership.watchdog.mark()
                if not self.has_taken_over or self._store.paused:
                    raise _Overtaken
                self._place()
                due = self._work.placed - self._scheduler.waiting_routers()
                if self._is_urgent or any(map(self._is_established, due)):
                    raise _Overtaken
            return planning.result()
        finally:
            planning.cancel()
            self._woken.set()  # for whatever has happened meanwhile

    async def _plans_of_large(self, batch: Batch, *, may_fork: bool) -> _Plans:
        planned, plans = self._scheduler.orders.placement, None
        if may_fork and self._restarts < MAX_RESTARTS:
            self._restarts += 1
            try:
                plans = await self._plans_from_child(batch)
            except Unavailable, RuntimeError:  # a lack of memory or threads must not keep the change from NB
                self._require_placement(planned)
        self._restarts = 0
        return plans or self._plans(batch)

    def _require_placement(self, planned: Placement) -> None:
        """Raise `_Overtaken` if the placement has changed. A new plan would move routers that wait for their turn."""
        if planned != self._scheduler.orders.placement:
            raise _Overtaken

    async def _realise(self, batch: Batch, revision: int | None, *, may_fork: bool) -> None:
        """Commit the changes that a batch needs, and record `revision` in NB unless it is None."""
        owners, planned = batch.owners, self._scheduler.orders.placement
        is_large = len(owners) >= LARGE_BATCH
        plans = await self._plans_of_large(batch, may_fork=may_fork) if is_large else self._plans(batch)
        try:
            await self._commit(owners, plans.whole, revision, has_orders=planned == self._scheduler.orders.placement)
        except (TransactionError, SchemaError) as error:
            if is_transient(error):
                raise
            self._require_placement(planned)
            # NB rejects one of the objects. Bisect so that the others are committed, and record the revision last.
            for part in halves(owners):
                await self._isolate(part)
            await self._leadership.commit("revision", revision=revision)
        if plans.repairs:
            self._report(plans.repairs, plans.repaired)

    async def _isolate(self, owners: Collection[Key]) -> None:
        await self._nb.settle(self._leadership.confirmed)
        try:
            await self._commit(owners, self._plan_to_write(owners), None, has_orders=True)
        except (TransactionError, SchemaError) as error:
            if is_transient(error):
                raise
            if len(owners) > 1:
                for part in halves(owners):
                    await self._isolate(part)
            else:
                problem = ObjectProblem("refused", str(error))
                self.problems.record(owners, {key: (problem,) for key in owners}, time.monotonic())

    async def _commit(self, owners: Collection[Key], plan: Plan, revision: int | None, *, has_orders: bool) -> None:
        """Write a plan if anything is due. Without `has_orders`, it was made before the latest placement."""
        due = missing_options(self._nb.replica, self._bfd())
        is_new_revision = revision not in (None, self._leadership.committed_revision)
        if plan or due or is_new_revision or self._scheduler.pending_edits():
            await self._write(plan, due, revision, has_orders=has_orders)
        self._record_problems(owners, plan)

    async def _write(
        self, plan: Plan, options: dict[str, dict[str, str]], revision: int | None, *, has_orders: bool
    ) -> None:
        edits = self._scheduler.pending_edits() if has_orders else ()

        def fill(txn: Transaction) -> None:
            add_steps(txn, plan.steps)
            add_edits(txn, edits)
            write_options(txn, options)
            if has_orders and self._scheduler.orders.is_unwritten:
                txn.mutate("NB_Global", "nb_cfg", "+=", 1, where=())

        started_s = time.monotonic()
        comment = f"{self._leadership.name} epoch {self._leadership.epoch} revision {revision}"
        await self._leadership.commit(comment, fill, rows=len(plan.steps) + len(edits), revision=revision)
        if has_orders:
            self._scheduler.note_written(edits)
        if options:
            self._bfd_written_s = time.monotonic()
        self._leadership.watchdog.mark()
        took_ms = round(1000 * (time.monotonic() - started_s))
        self._events.emit(NB_COMMITTED, revision=revision, steps=len(plan.steps) + len(edits), took_ms=took_ms)

    def _record_problems(self, owners: Collection[Key], plan: Plan) -> None:
        by_owner: dict[Key, tuple[ObjectProblem, ...]] = {}
        for conflict in plan.conflicts:
            problem = ObjectProblem(conflict.kind.value, conflict.detail)
            by_owner[conflict.owner] = (*by_owner.get(conflict.owner, ()), problem)
        for key, problems in self._scheduler.troubles.items():
            if key in owners:
                by_owner[key] = (*by_owner.get(key, ()), *problems)
        self.problems.record(owners, by_owner, time.monotonic())

    def _report(self, repairs: Plan, repaired: Sequence[Key]) -> None:
        self.drift_repaired += len(repaired)
        self._events.emit(DRIFT_REPAIRED, **drift(repairs, repaired))

    # Auditing.

    async def _audits(self) -> None:
        while True:
            await asyncio.sleep(self._audit_every_s)
            if self.has_taken_over and self._nb.synced:
                differences = await self._audit()  # the worklist may be replaced meanwhile
                self._work.suspect(differences)
                self._woken.set()

    async def audit(self) -> Plan:
        """Return the plan of a full audit without executing it. Raises LeadershipLost on a standby controller.

        The plan includes changes that are declared but not written yet, so wait for the revision first.
        """
        if not (self.has_taken_over and self._nb.synced and self._store.synced):
            raise LeadershipLost("not the active controller, or not in sync")
        await self._nb.settle(self._leadership.confirmed)
        return await whole_plan(self._everything(), self._plan)

    async def _audit(self) -> set[Key]:
        """Return the objects whose NB rows may differ from the desired state."""
        return await differing(self._everything(), self._plan)

    def _everything(self) -> set[Key]:
        """Return all objects that are declared or have rows in NB."""
        declared = (each.key for each in self._store.inventory)
        return {BFD_WATCH, EARLIER_ORDERS, *declared, *self._nb.index.owners()}
