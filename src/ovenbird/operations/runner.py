"""Runs the operations whose executor is this host, and takes over those whose executor is gone.

Each central host has one runner. It keeps no state of its own, so a restarted agent continues where it stopped.
"""

import asyncio
import logging
import time
from abc import ABC, abstractmethod
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace

from ovenbird.central.backups.backups import Backups
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.event_log import Requester, current_requester
from ovenbird.model.errors import OvenbirdError, Refused, UserError
from ovenbird.model.layout import Layout
from ovenbird.model.records.operations import Activity, Kind, Operation, State
from ovenbird.operations.records import Records
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.operations.progress import Advanced, Failed, Finished, Step, Waiting, after_step
from ovenbird.process.waiting import wait_event

_log = logging.getLogger(__name__)


class Procedure(ABC):
    """The steps of one kind of operation. Instances keep no state: the agent may restart at any await."""

    def __init__(self, service: ControllerService, layout: Layout) -> None:
        self.service = service
        self.layout = layout
        self.records = Records(service)

    @abstractmethod
    async def step(self, operation: Operation) -> Step:
        """Run the next step, which follows from the record and the state of the cluster. It must be safe to repeat.

        `Refused` and `UserError` end the operation as failed. After any other error, the step is retried.
        """

    def check_abort(self, operation: Operation) -> None:  # noqa: B027 - most operations can always be aborted
        """Raise Refused if the operation is past the point at which it can be aborted safely."""

    async def abort_step(self, operation: Operation) -> Step:
        """Run the next step that returns the cluster to normal service after an abort."""
        return Finished("")

    def can_take_over(self, operation: Operation) -> bool:
        """Whether this host can continue an operation whose executor is down or has been removed."""
        return True


OPERATION_STEP = "operation.step"
OPERATION_TAKEN_OVER = "operation.taken_over"
IDLE_S = 2.0
RETRY_S = 0.5
TAKEOVER_GRACE_S = 6.0
"""More than one heartbeat interval: after an outage of the database, every host's last heartbeat is old."""


class Runner:
    """The executor of operations on one central host."""

    def __init__(self, service: ControllerService, layout: Layout, procedures: Mapping[Kind, Procedure]) -> None:
        self._service = service
        self._layout = layout
        self._procedures = procedures
        self._records = Records(service)
        self._orphaned_since_s: dict[str, float] = {}

    async def run(self) -> None:
        """Run until cancelled."""
        tasks: dict[str, asyncio.Task[None]] = {}
        changed = asyncio.Event()
        self._service.store.subscribe(lambda change: changed.set() if change.cluster else None)
        async with asyncio.TaskGroup() as group:
            while True:
                changed.clear()
                if self._service.store.synced:
                    with suppress(OvenbirdError):  # the next turn retries
                        await self._claim()
                    tasks = {id_: task for id_, task in tasks.items() if not task.done()}
                    for each in filter(self._is_mine, self._records.all()):
                        if each.id not in tasks:
                            tasks[each.id] = group.create_task(self._drive(each), name=f"operation-{each.id}")
                else:
                    self._orphaned_since_s = {}
                await wait_event(changed, IDLE_S)

    async def abort(self, id_: str, *, force: bool) -> Operation:
        """Ask for an operation to be aborted. With `force`, end it at once and undo nothing. Raises Refused."""
        operation = self._records.get(id_)

        def change(now: Operation) -> Operation:
            if now.state is State.DONE:
                raise Refused(f"the {now.title} has already finished", code="finished", subject=id_)
            if not now.is_open or (now.state is State.ABORTING and not force):
                return now
            now_s, aborting = int(time.time()), replace(now, state=State.ABORTING)
            if force:
                return after_step(aborting, Finished("ended by force; nothing was undone"), now_s)
            self._procedures[now.kind].check_abort(now)
            return after_step(aborting, Advanced("abort requested"), now_s)

        how = " by force" if force else ""
        return await self._records.update(id_, change, f"aborted the {operation.title}{how} (operation {id_})")

    def _is_mine(self, operation: Operation) -> bool:
        return operation.is_open and operation.executor == self._service.node

    async def _claim(self) -> None:
        """Take over the operations that have lost their executor."""
        now_s, orphans = time.monotonic(), [each for each in self._records.all() if self._is_orphaned(each)]
        self._orphaned_since_s = {each.id: self._orphaned_since_s.get(each.id, now_s) for each in orphans}
        for each in orphans:
            if now_s - self._orphaned_since_s[each.id] >= TAKEOVER_GRACE_S:
                now = await self._records.update(each.id, self._taken_over)
                _log.warning(OPERATION_TAKEN_OVER, extra={"id": each.id, "was": each.executor, "now": now.executor})

    def _is_orphaned(self, operation: Operation) -> bool:
        """Whether an operation has lost its executor and this host can continue it."""
        if not operation.is_open or operation.executor == self._service.node:
            return False
        executor = self._service.cluster.host(operation.executor)
        if executor is not None and executor.is_central and not self._records.is_silent(executor.name):
            return False
        return self._procedures[operation.kind].can_take_over(operation)

    def _taken_over(self, operation: Operation) -> Operation:
        return replace(operation, executor=self._service.node) if self._is_orphaned(operation) else operation

    async def _drive(self, operation: Operation) -> None:
        """Run an operation's steps until it ends or another host takes it over."""
        current_requester.set(Requester(name=operation.by, address=operation.address) if operation.by else None)
        while (now := self._current(operation.id)) is not None:
            step = await self._step(now) if self._service.store.synced else None
            if step is not None:
                await self._record(now, step)
            if step is None or isinstance(step, Waiting):
                await self._records.changed(IDLE_S if now.needs_operator else RETRY_S)

    def _current(self, id_: str) -> Operation | None:
        return next((each for each in self._records.all() if each.id == id_ and self._is_mine(each)), None)

    async def _step(self, operation: Operation) -> Step:
        procedure = self._procedures[operation.kind]
        try:
            if operation.state is State.ABORTING:
                return await procedure.abort_step(operation)
            return await (self._back_up(operation) if operation.needs_backup else procedure.step(operation))
        except (Refused, UserError) as error:
            return Failed(error.to_json())
        except OvenbirdError as error:
            return Waiting(f"retrying: {error.message}")
        except (OvsdbError, OSError) as error:
            return Waiting(f"retrying: {error}")

    async def _back_up(self, operation: Operation) -> Step:
        """Back up the databases. Only the removal of a dead host continues without a backup."""
        try:
            file, about = await Backups(self._service.cluster.name, self._service.node, self._layout).make()
        except (OvenbirdError, OSError) as error:
            why = error.message if isinstance(error, OvenbirdError) else str(error)
            if operation.activity is Activity.REMOVE_DOWN_HOST:
                return Advanced(f"continuing without a backup: {why}")
            hint = error.hint if isinstance(error, OvenbirdError) else f"check the disk of {self._service.node}"
            message = f"the backup before the {operation.title} failed: {why}; nothing was changed"
            raise Refused(message, code="backup_failed", subject=self._service.node, hint=hint) from error
        return Advanced(f"backup written to {file} on {self._service.node}", {"backup_rows": dict(about.rows)})

    async def _record(self, before: Operation, step: Step) -> None:
        """Store the result of a step, with retries: the step may have restarted the database that stores it."""

        def change(now: Operation) -> Operation:
            is_stored = isinstance(step, Advanced) and step.text in now.steps[-2:] and now.steps != before.steps
            if is_stored or not self._is_mine(now):
                return now
            # An operation that completes while an abort is requested has not been aborted. One that fails meanwhile
            # still gets its abort steps.
            if now.state is not before.state and isinstance(step, Failed | Waiting):
                return now
            now = replace(now, state=before.state) if isinstance(step, Finished) else now
            now = replace(now, needs_backup=now.needs_backup and isinstance(step, Waiting))
            return after_step(now, step, int(time.time()))

        while self._current(before.id) is not None:
            with suppress(OvenbirdError):
                await self._records.update(before.id, change, _event(before, step))
                break
            await asyncio.sleep(RETRY_S)
        if isinstance(step, Advanced | Finished) and step.text:
            _log.info(OPERATION_STEP, extra={"id": before.id, "kind": before.kind.value, "step": step.text})


def _event(operation: Operation, step: Step) -> str:
    """Return the event log's entry for a step; "" for a step that does not end the operation."""
    if isinstance(step, Failed):
        return f"the {operation.title} failed (operation {operation.id}): {step.error.get('message', '')}"
    is_done = isinstance(step, Finished) and operation.state is State.RUNNING
    return f"finished the {operation.title} (operation {operation.id})" if is_done else ""
