"""Starts, reads and updates the records of operations. Every write is a compare-and-swap."""

import contextlib
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from typing import cast
from uuid import uuid4

from ovenbird import __version__
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.event_log import current_requester
from ovenbird.controller.store.marks import put_mark
from ovenbird.controller.store.records import CLUSTER_UUID
from ovenbird.controller.store.writer import Proposal
from ovenbird.model.errors import Problem, Refused, Timeout, UserError, from_json
from ovenbird.model.input.explain import did_you_mean
from ovenbird.model.objects.kinds import Key, Spec
from ovenbird.model.records.marks import OPERATIONS_MARK
from ovenbird.model.records.operations import Activity, Kind, Operation, State, read_operations, with_operation
from ovenbird.model.replies import Error, OperationInfo
from ovenbird.model.reports.heartbeat import HEARTBEAT_STALE_S, is_reporting, is_silent
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.admission.hosts import HOST_KINDS
from ovenbird.plan.operations.conflicts import conflict_error, conflicting, overtaking_change, superseded
from ovenbird.plan.operations.progress import (
    STUCK_S,
    Finished,
    Readiness,
    Requirements,
    after_step,
    preflight_problems,
    stuck_reason,
)
from ovenbird.process.waiting import async_attempts

READY_S = 4.0
HEARTBEAT_POLL_S = 0.1
POLL_S = 1.0
_CHANGES_DATABASES = (Kind.UPGRADE, Kind.ENCRYPT, Kind.CONVERT, Kind.REMOVE_HOST, Kind.REPLACE_HOST)


class Records:
    """The operations of a cluster, as one central host sees them."""

    def __init__(self, service: ControllerService) -> None:
        self._service = service
        self._store = service.store

    def all(self) -> tuple[Operation, ...]:
        """Return the open and the most recent operations, oldest first."""
        return read_operations(self._store.state.marks)

    def get(self, id_: str) -> Operation:
        """Return one operation. Raises UserError."""
        operations = {each.id: each for each in self.all()}
        if id_ not in operations:
            hint = "`ovenbird operation list` shows the open and the most recent operations"
            raise UserError(f"there is no operation {id_}", code="not_found", subject=id_, hint=hint)
        return operations[id_]

    async def find(self, id_: str) -> Operation:
        """Return one operation, even if another host has only just started it. Raises UserError or Unavailable."""
        await self._store.ready(READY_S)
        if all(each.id != id_ for each in self.all()):
            with contextlib.suppress(OvsdbError):
                await self._store.catch_up(timeout_s=POLL_S)
        return self.get(id_)

    def running(self, request: Operation) -> Operation | None:
        """Return the running operation that does what a request asks for."""
        return next((one for one in self.all() if one.state is State.RUNNING and one.is_same_request(request)), None)

    def is_reporting(self, host: str) -> bool:
        """Whether a host's agent is alive."""
        return is_reporting(self._service.realisation.heartbeat_age_s(host))

    async def await_heartbeat(self, host: str) -> bool:
        """Wait for a host's next heartbeat. An agent that has just stopped counts as reporting, but sends none."""
        began_s = time.monotonic()
        async for _ in async_attempts(HEARTBEAT_STALE_S, HEARTBEAT_POLL_S):
            age_s = self._service.realisation.heartbeat_age_s(host)
            if host == self._service.node or is_reporting(age_s, time.monotonic() - began_s):
                return True
            if not is_reporting(age_s):
                break
        return False

    def is_silent(self, host: str) -> bool:
        """Whether a host's agent is known not to report. After an outage of the database, neither is known at first."""
        if self._store.synced and host not in self._store.state.nodes:
            return True
        return is_silent(self._service.realisation.heartbeat_age_s(host))

    def stuck_reason(self, operation: Operation) -> str:
        """Return why an operation needs attention, or ""."""
        is_reporting = operation.executor == self._service.node or not self.is_silent(operation.executor)
        return stuck_reason(operation, time.time(), is_executor_reporting=is_reporting)

    def stuck(self) -> tuple[tuple[Operation, str], ...]:
        """Return the stuck operations, each with the reason. Nothing is known while the database is unreachable."""
        found = ((each, self.stuck_reason(each)) for each in self.all() if self._store.synced)
        return tuple((each, why) for each, why in found if why)

    def check_conflicts(self, activity: Activity, host: str = "", *, code: str = "busy") -> None:
        """Raise Refused if an open operation blocks an activity. Commands without a record call this, too."""
        if (running := conflicting(activity, host, self.all())) is not None:
            raise conflict_error(running, code=code)

    def problems(self, needs: Requirements) -> list[Problem]:
        """Return the requirements that are not met."""
        seen = Readiness(
            own_version=__version__,
            versions={
                name: node.facts.versions.get("ovenbird", "")
                for name, node in self._store.state.nodes.items()
                if self.is_reporting(name)
            },
            has_old_schemas=needs.current_schemas and bool(self._service.upgrade.behind()),
            is_paused=self._store.paused,
        )
        return list(preflight_problems(needs, seen))

    async def preflight(self, request: Operation, needs: Requirements, own: Iterable[Problem] = ()) -> None:
        """Raise Refused for a conflict, or with all unmet requirements and the caller's `own` problems."""
        await self._store.ready(READY_S)
        self.check_conflicts(request.activity, request.host)
        self.require(needs, own, request.host)

    def require(self, needs: Requirements, own: Iterable[Problem] = (), host: str = "") -> None:
        """Raise Refused with all unmet requirements and the caller's `own` problems, whatever else is running."""
        if problems := [*self.problems(needs), *own]:
            subject = host or self._service.cluster.name
            message = "preflight checks failed; nothing was changed"
            raise Refused(message, code="not_ready", subject=subject, problems=problems)

    def hosts(self) -> dict[Key, Spec]:
        """Return the Host and Cluster objects, for `start`."""
        return {each.key: each.spec for kind in HOST_KINDS for each in self._store.inventory.of_kind(kind).values()}

    async def start(
        self,
        request: Operation,
        *,
        checked: Mapping[Key, Spec] | None = None,
        is_adopted: bool = False,
        code: str = "busy",
    ) -> Operation:
        """Record a request, or return the running operation that does the same. Raises Refused for a conflict.

        Its executor is this host, unless the request names one. An adopted operation is already in progress, so it is
        recorded whatever else runs. `checked` is the result of `hosts` before the preflight checks: `apply` and `join`
        leave no record, so only their effect shows that they have run since.
        """
        by, now_s = current_requester.get(), int(time.time())
        new = replace(
            request,
            id=uuid4().hex[:8],
            by=by.name if by is not None else "",
            address=by.address if by is not None else "",
            executor=request.executor or self._service.node,
            started_s=now_s,
            progressed_s=now_s,
            needs_backup=not is_adopted and self._needs_backup(request),
        )

        def propose() -> Proposal[Operation]:
            if (same := self.running(request)) is not None:
                return Proposal(same, None)
            if not is_adopted:
                self.check_conflicts(request.activity, request.host, code=code)
                if (changed := overtaking_change(request, checked or {}, self.hosts())) is not None:
                    message = f"{changed} changed during the checks for the {new.title}; nothing was changed"
                    raise Refused(message, code=code, subject=str(changed), hint="run the same command again")
            ended = [
                after_step(replace(each, state=State.ABORTING), Finished(f"superseded by the {new.title}"), now_s)
                for each in superseded(request, self.all())
            ]
            proposal = self._put(new, f"started the {new.title} (operation {new.id})", ended)
            if checked and proposal.txn is not None:
                proposal.txn.wait_exists("Cluster", uuid=CLUSTER_UUID, where=[("revision", "==", self._store.revision)])
            return proposal

        return await self._store.write(propose)

    async def update(self, id_: str, change: Callable[[Operation], Operation], event: str = "") -> Operation:
        """Change a record, and return it. The change is entered in the event log only if `event` describes it."""

        def propose() -> Proposal[Operation]:
            before = self.get(id_)
            after = change(before)
            return Proposal(after, None) if after == before else self._put(after, event or f"operation {id_}")

        token = current_requester.set(current_requester.get() if event else None)
        try:
            return await self._store.write(propose)
        finally:
            current_requester.reset(token)

    async def wait(self, id_: str, until: Callable[[Operation], bool] = lambda _: False) -> Operation:
        """Wait until an operation is done or `until` holds. Raises its error, or Timeout if it is stuck."""
        while True:
            operation = self.get(id_)
            if operation.state is State.DONE or until(operation):
                return operation
            if operation.state is State.FAILED:
                raise from_json(dict(operation.error))
            if operation.state is State.ABORTED:
                raise Refused(f"the {operation.title} was aborted", code="aborted", subject=operation.id)
            if abs(time.time() - operation.progressed_s) > STUCK_S and (why := self.stuck_reason(operation)):
                hint = f"it stays open: run `ovenbird operation wait {id_}` or `ovenbird operation abort {id_}`"
                raise Timeout(f"the {operation.title} is stuck: {why}", subject=operation.host, hint=hint)
            await self.changed(POLL_S)

    async def changed(self, timeout_s: float) -> None:
        """Wait until any record changes, or for at most `timeout_s`."""
        before = self._store.state.marks.get(OPERATIONS_MARK)
        with contextlib.suppress(TimeoutError):
            await self._store.wait_for(
                lambda: self._store.state.marks.get(OPERATIONS_MARK) != before, timeout_s=timeout_s
            )

    def to_json(self, operation: Operation) -> OperationInfo:
        """Return an operation as the API shows it."""
        return {
            "id": operation.id,
            "kind": operation.kind.value,
            "title": operation.title,
            "host": operation.host,
            "arguments": dict(operation.arguments),
            "by": operation.by,
            "executor": operation.executor,
            "state": operation.state.value,
            "started_s": operation.started_s,
            "progressed_s": operation.progressed_s,
            "ended_s": operation.ended_s or None,
            "steps": list(operation.steps),
            "waiting": operation.waiting,
            "needs_operator": operation.needs_operator,
            "stuck": self.stuck_reason(operation),
            "result": dict(operation.result),
            "error": cast("Error", dict(operation.error)) if operation.error else None,
        }

    def _needs_backup(self, request: Operation) -> bool:
        """Whether a request changes the databases: their members, their files or the daemons that serve them."""
        host = self._service.cluster.host(request.host)
        return request.kind in _CHANGES_DATABASES and (host is None or host.is_central)

    def _put(self, operation: Operation, comment: str, others: Iterable[Operation] = ()) -> Proposal[Operation]:
        marks = self._store.state.marks
        for each in (*others, operation):
            marks = {OPERATIONS_MARK: with_operation(marks, each)}
        put = put_mark(self._store.state, OPERATIONS_MARK, marks[OPERATIONS_MARK], comment)
        return Proposal(operation, put.txn, put.is_applied)


def unknown_host(name: str, there: Iterable[str]) -> UserError:
    """Return the error for a host that the cluster does not have. `there` holds the names to suggest."""
    hint = did_you_mean(name, [*there])
    return UserError(f"the cluster has no host {name}", code="not_found", subject=name, hint=hint)
