"""Commits plans to NB, together with the gateways' priorities and the global options that are due.

It must write only through `Leadership.commit`, and must never let one object block others.
"""

import math
import time
from collections.abc import Collection

from ovenbird.controller.election.leadership import Leadership
from ovenbird.controller.events import NB_COMMITTED, Events
from ovenbird.controller.gateways.placement import GatewayPlacement, add_edits
from ovenbird.controller.gateways.view import GatewayView
from ovenbird.controller.reconcile.planner import Planner
from ovenbird.controller.reconcile.steps import add_steps, current_bfd, missing_options, write_options
from ovenbird.controller.reconcile.worklist import halves
from ovenbird.controller.store.fence import is_transient
from ovenbird.controller.store.problems import ObjectProblem, Problems
from ovenbird.model.objects.kinds import Key
from ovenbird.ovsdb import SchemaError, Transaction, TransactionError
from ovenbird.plan.gateways.bfd_timers import STEP_S, bfd_timers, step_towards
from ovenbird.plan.objects.rows import Placement, Plan


class Overtaken(Exception):
    """Something more important has happened while a batch was planned."""


class NbWriter:
    """Writes for the reconciler, and records the problems of the objects."""

    def __init__(
        self,
        planner: Planner,
        leadership: Leadership,
        scheduler: GatewayPlacement,
        gateways: GatewayView,
        events: Events,
    ) -> None:
        self.problems = Problems(events)
        self._planner = planner
        self._leadership = leadership
        self._scheduler = scheduler
        self._gateways = gateways
        self._events = events
        self._bfd_written_s = -math.inf

    def is_due(self, revision: int | None) -> bool:
        """Return whether there is something to write besides a plan. A revision of None is not recorded."""
        is_new_revision = revision not in (None, self._leadership.committed_revision)
        return is_new_revision or bool(self._scheduler.pending_edits() or self._due_options())

    def require_placement(self, planned: Placement) -> None:
        """Raise `Overtaken` if the placement has changed. A new plan would move routers that wait for their turn."""
        if planned != self._scheduler.orders.placement:
            raise Overtaken

    async def write(self, owners: Collection[Key], plan: Plan, planned: Placement, revision: int | None) -> None:
        """Commit the plan of these objects, which was made for the placement `planned`."""
        if await self._commit(owners, plan, planned, revision) is None:
            return
        self.require_placement(planned)
        await self._bisect(owners)
        await self._leadership.commit("revision", revision=revision)

    async def _bisect(self, owners: Collection[Key]) -> None:
        """Commit all objects but those that NB rejects."""
        for half in halves(owners):
            await self._planner.nb.settle(self._leadership.confirmed)
            plan = self._planner.plan_to_write(half)
            if (refusal := await self._commit(half, plan, self._scheduler.orders.placement, None)) is None:
                continue
            if len(half) > 1:
                await self._bisect(half)
            else:
                self.problems.record(half, dict.fromkeys(half, (refusal,)), time.monotonic())

    async def _commit(
        self, owners: Collection[Key], plan: Plan, planned: Placement, revision: int | None
    ) -> ObjectProblem | None:
        """Write a plan if anything is due. Returns the reason if NB rejects its content."""
        try:
            if plan or self.is_due(revision):
                await self._transact(plan, revision, has_orders=planned == self._scheduler.orders.placement)
        except (TransactionError, SchemaError) as error:
            if is_transient(error):
                raise
            return ObjectProblem("refused", str(error))
        self._record_problems(owners, plan)
        return None

    async def _transact(self, plan: Plan, revision: int | None, *, has_orders: bool) -> None:
        """Without `has_orders`, the plan was made before the latest placement, which then stays unwritten."""
        edits, options = self._scheduler.pending_edits() if has_orders else (), self._due_options()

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

    def _due_options(self) -> dict[str, dict[str, str]]:
        replica = self._planner.nb.replica
        bfd = bfd_timers(self._planner.store.cluster, self._gateways.cpu_pressure(), time.time())
        if (current := current_bfd(replica)) is not None:
            is_early = bfd.detect_ms > current.detect_ms and time.monotonic() - self._bfd_written_s < STEP_S
            bfd = current if is_early else step_towards(bfd, current)
        return missing_options(replica, bfd)

    def _record_problems(self, owners: Collection[Key], plan: Plan) -> None:
        by_owner: dict[Key, tuple[ObjectProblem, ...]] = {}
        for conflict in plan.conflicts:
            problem = ObjectProblem(conflict.kind.value, conflict.detail)
            by_owner[conflict.owner] = (*by_owner.get(conflict.owner, ()), problem)
        for key, problems in self._scheduler.troubles.items():
            if key in owners:
                by_owner[key] = (*by_owner.get(key, ()), *problems)
        self.problems.record(owners, by_owner, time.monotonic())
