"""The loop with which the active controller reconciles NB with the desired state.

Changes to declared objects, hosts and NB are collected while the previous commit is in flight. Each iteration compiles
the affected objects, compares them with NB, and commits the difference in one fenced transaction, so the work is
proportional to the change. A slow background audit compares everything in slices, and any drift that it finds is an
event. A large batch is planned by a child process, and a failover is written ahead of it (ADR 0069).
"""

import asyncio
import math
import time
from dataclasses import replace
from functools import partial

from ovenbird.controller.election.leadership import Leadership, LeadershipLost
from ovenbird.controller.events import DRIFT_REPAIRED, NB_UNREACHABLE, Events
from ovenbird.controller.gateways.placement import GatewayPlacement, placement_in_nb
from ovenbird.controller.gateways.planned_move import PlannedMove
from ovenbird.controller.gateways.replication import ConnectionCopy
from ovenbird.controller.gateways.sb_priorities import copy_priorities
from ovenbird.controller.gateways.view import GatewayView
from ovenbird.controller.ovn.nb_watch import NbChange, NbWatch
from ovenbird.controller.reconcile.audit import differing, drift, whole_plan
from ovenbird.controller.reconcile.load_balancers import Holders
from ovenbird.controller.reconcile.migration import Arrivals
from ovenbird.controller.reconcile.nb_writer import NbWriter, Overtaken
from ovenbird.controller.reconcile.new_ports import NewPorts
from ovenbird.controller.reconcile.planner import Planner, Plans
from ovenbird.controller.reconcile.realisation import Realisation
from ovenbird.controller.reconcile.unreachable_targets import UnreachableTargets
from ovenbird.controller.reconcile.worklist import Batch, Worklist
from ovenbird.controller.store.state import StateChange
from ovenbird.controller.store.store import Store
from ovenbird.model.errors import Unavailable
from ovenbird.model.objects.kinds import Cluster as Settings
from ovenbird.model.objects.kinds import Key
from ovenbird.ovsdb import Client, OvsdbError
from ovenbird.plan.gateways.health.partition import PairFault
from ovenbird.plan.gateways.values import Cause
from ovenbird.plan.northbound.bfd_watch import BFD_WATCH
from ovenbird.plan.northbound.compile import CompileContext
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
        self._planner = Planner(store, nb, self._context, leadership.watchdog.mark)
        self._writer = NbWriter(self._planner, leadership, self._scheduler, gateways, events)
        self.problems = self._writer.problems
        self._checked_s = -math.inf
        self._work = Worklist()
        self._new_ports = NewPorts()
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
                except Overtaken:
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
        is_moving = bool(moves) or self._is_urgent
        taken = self._work.take(self._store.inventory)
        batch = taken.without(later)
        if scheduler.orders.placement.routers or self._new_ports:  # otherwise no failover can wait for NB
            batch = self._new_ports.limit(batch, self._planner.is_new, is_moving=is_moving)
        changed = self._held_back | taken.changed
        self._held_back = changed & later
        revision = None if self._held_back or self._new_ports else self._store.revision
        self._work.place(later)
        self._work.edit(taken.edited & later)
        if self._new_ports:
            self._woken.set()
        if (first := self._placement_alone(batch, is_moving=is_moving)) is not None:
            self._work.put_back(replace(batch, placed=frozenset()))
            self._woken.set()
            self._held_back, batch, revision = changed, first, None

        if not (batch.owners or moves or self._writer.is_due(revision)):
            return
        try:
            async with self._planned_move.during(moves):
                await self._realise(batch, revision, may_fork=not is_moving)
        except OvsdbError, Overtaken:
            self._work.put_back(batch)
            self._held_back = changed
            raise

    def _placement_alone(self, batch: Batch, *, is_moving: bool) -> Batch | None:
        """Return the part of a large batch that moves routers, if it is to be written first."""
        if self._planner.size(batch) < LARGE_BATCH:
            return None
        moved = frozenset(filter(self._planner.is_established, batch.placed))
        # An edited router needs the rows of its dependents, such as the policy that protects its security groups.
        if not (moved or is_moving) or moved & batch.edited:
            return None
        owners = moved | (batch.placed & {EARLIER_ORDERS, BFD_WATCH})
        return Batch(owners, frozenset(), placed=owners)

    def _step_down(self) -> None:
        self._epoch = None
        self._held_back = frozenset()
        self._scheduler.step_down()

    async def _take_over(self) -> None:
        """Find the work that the previous leader left undone. Nothing is written to NB before that."""
        epoch = self._leadership.epoch
        self._work.clear()
        self._new_ports = NewPorts()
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

    async def _plans_from_child(self, batch: Batch) -> Plans:
        """Go on deciding the placement while a child process plans. Raises `Overtaken` if a router must change."""
        planning = asyncio.create_task(in_child(partial(self._planner.plans, batch)), eager_start=True)
        planning.add_done_callback(lambda _: self._woken.set())
        try:
            while not planning.done():
                await wait_event(self._woken, min(IDLE_S, self._gateways.state.recheck_s))
                self._woken.clear()
                self._leadership.watchdog.mark()
                if not self.has_taken_over or self._store.paused:
                    raise Overtaken
                self._place()
                due = self._work.placed - self._scheduler.waiting_routers()
                if self._is_urgent or any(map(self._planner.is_established, due)):
                    raise Overtaken
            return planning.result()
        finally:
            planning.cancel()
            self._woken.set()  # for whatever has happened meanwhile

    async def _plans(self, batch: Batch, planned: Placement, *, may_fork: bool) -> Plans:
        if self._planner.size(batch) < LARGE_BATCH:
            return self._planner.plans(batch)
        plans = None
        if may_fork and self._restarts < MAX_RESTARTS:
            self._restarts += 1
            try:
                plans = await self._plans_from_child(batch)
            except Unavailable, RuntimeError:  # a lack of memory or threads must not keep the change from NB
                self._writer.require_placement(planned)
        self._restarts = 0
        return plans or self._planner.plans(batch)

    async def _realise(self, batch: Batch, revision: int | None, *, may_fork: bool) -> None:
        """Commit the changes that a batch needs, and record `revision` in NB unless it is None."""
        planned = self._scheduler.orders.placement
        plans = await self._plans(batch, planned, may_fork=may_fork)
        await self._writer.write(batch.owners, plans.whole, planned, revision)
        if plans.repairs:
            self.drift_repaired += len(plans.repaired)
            self._events.emit(DRIFT_REPAIRED, **drift(plans.repairs, plans.repaired))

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
        return await whole_plan(self._planner.everything(), self._planner.plan)

    async def _audit(self) -> set[Key]:
        """Return the objects whose NB rows may differ from the desired state."""
        return await differing(self._planner.everything(), self._planner.plan)
