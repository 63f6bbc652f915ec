"""`host remove`: drains a host's routers, deletes its Host object, and waits until its database members have left.

Every agent restarts when the Host object is deleted, including the one that runs these steps.
"""

import logging
import time
from dataclasses import replace
from functools import partial

from ovenbird.central.databases.probes import probe_voters
from ovenbird.controller.gateways.operations import GatewayOperations
from ovenbird.controller.hosts.removal import delete_host
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.marks import put_mark
from ovenbird.controller.store.writer import Proposal
from ovenbird.model.cluster import Host
from ovenbird.model.errors import Refused, UserError
from ovenbird.model.layout import Layout
from ovenbird.model.records.marks import OPERATIONS_MARK
from ovenbird.model.records.operations import Activity, Kind, Operation, State, with_operation
from ovenbird.model.replies import Removed
from ovenbird.operations.databases.active_backup import active_hosts
from ovenbird.operations.declared_hosts import declared_cluster
from ovenbird.operations.hosts.removal_checks import Leaving, RemovalChecks
from ovenbird.operations.records import READY_S
from ovenbird.operations.runner import Procedure
from ovenbird.plan.operations.progress import Advanced, Finished, Requirements, Step, Waiting, after_step
from ovenbird.plan.operations.removal import DELETED, DRAINED, MEMBERS, REMOVED, STARTED, is_removing
from ovenbird.plan.raft.removal import is_stale, is_voting, next_dead_member, removals_json, still_listed
from ovenbird.process.waiting import async_attempts

HOST_LEFT = "host.left"
SETTLE_S = 45.0
"""How long a check may fail before the removal does: each change of a host restarts all agents."""
AUTOMATIC_S = 20.0
"""How long the leaders get to remove a dead member. They need the reports of a majority, and do nothing in a pause."""
POLL_S = 1.0

_log = logging.getLogger(__name__)


def is_deleted(operation: Operation) -> bool:
    """Whether an operation's host is no longer declared."""
    return DELETED in operation.checkpoint


class HostRemoval(Procedure):
    """The removal of a host."""

    def __init__(self, service: ControllerService, layout: Layout) -> None:
        super().__init__(service, layout)
        self.checks = RemovalChecks(service, layout)

    async def request(self, name: str, *, dry_run: bool, force: bool) -> Operation | Removed:
        """Start or join a host's removal. Return the result instead for a dry run, and for leftover members."""
        host, checked = await self.declared_host(name), self.records.hosts()
        if not dry_run and (running := await self.rejoin(Kind.REMOVE_HOST, name, force=force)) is not None:
            return running
        leaving = await self.checks.observe(host) if host is not None else None
        if leaving is None or is_stale(leaving.removals):
            removals = await self.checks.members.remove_leftovers(name, dry_run=dry_run)
            return {"removed": removals_json(removals), "dry_run": dry_run}
        request = Operation(
            kind=Kind.REMOVE_HOST,
            activity=leaving.activity,
            host=name,
            arguments={"force": force},
            checkpoint={STARTED: True},
        )
        request = await self.preflight(request, leaving)
        return leaving.to_json(dry_run=True) if dry_run else await self.records.start(request, checked=checked)

    async def declared_host(self, name: str) -> Host | None:
        """Return a host if it has a Host object. Without quorum, the last known objects count."""
        if not self.service.cluster.declared:
            return None
        if not self.service.store.inventory.of_kind("Host"):
            await self.service.store.ready(READY_S)
        return declared_cluster(self.service).host(name)

    async def rejoin(self, kind: Kind, name: str, *, force: bool, **arguments: str) -> Operation | None:
        """Return the running operation that a repeated command refers to. A repetition can add `force`."""
        for each in self.records.all():
            is_same = (each.kind, each.host) == (kind, name) and arguments.items() <= each.arguments.items()
            if is_same and each.state is State.RUNNING:
                forced = {**each.arguments, "force": force or each.arguments["force"]}
                return await self.records.update(each.id, lambda now: replace(now, arguments=forced))  # noqa: B023
        return None

    async def preflight(self, request: Operation, leaving: Leaving) -> Operation:
        """Return a request with its executor and its expected result. Raises Refused."""
        name = request.host
        self.records.check_conflicts(request.activity, name)
        await self.checks.check(leaving, force=request.arguments["force"])
        # Only a standby of active-backup databases gets here with a request for its own removal.
        others = sorted(await active_hosts(self.service))[:1] if name == self.service.node else []
        if name == self.service.node and not others:
            hint = "run the same command on another central host"
            raise Refused(f"{name} cannot remove itself", code="own_host", subject=name, hint=hint)
        needs_repairs = is_voting(leaving.removals) or (leaving.needs_drain and bool(leaving.routers))
        await self.records.preflight(request, Requirements(reporting=others, same_version=True, unpaused=needs_repairs))
        return replace(
            request,
            executor="".join(others),
            checkpoint={**request.checkpoint, MEMBERS: leaving.members},
            result={**leaving.to_json(), **request.result},
        )

    async def step(self, operation: Operation) -> Step:
        """Run the next step. An operation that fails returns its host to service first."""
        try:
            return await self.next_step(operation)
        except Refused, UserError:
            await self.undo(operation)
            raise

    async def next_step(self, operation: Operation) -> Step:
        """Run the next step of the removal itself."""
        name = operation.host
        if is_deleted(operation):
            return await self._await_members(operation)
        if (host := await self.declared_host(name)) is None:
            return Advanced(f"{name} was removed by another command", {DELETED: True})
        leaving = await self._checked(operation, host)
        if leaving.needs_drain and name in self._undrained():
            # Record this first: after a crash, the drain would look like an operator's.
            await self.records.update(
                operation.id, lambda now: replace(now, checkpoint={**now.checkpoint, DRAINED: True})
            )
            await self.checks.drain(leaving)
            return Advanced(f"drained {name}")
        if leaving.needs_drain and leaving.routers:
            return Waiting(f"waiting for the routers to leave {name}")
        if is_voting(leaving.removals):
            await self.checks.members.transfer_leadership(host)
        await self.service.store.write(lambda: self._propose_deletion(operation.id, leaving))
        return Advanced("")

    def check_abort(self, operation: Operation) -> None:
        """Raise Refused while the members of a deleted host are leaving."""
        if DELETED in operation.checkpoint and REMOVED not in operation.checkpoint:
            name = operation.host
            raise Refused(
                f"{name} is no longer in the cluster, and its database members are leaving",
                code="too_late",
                subject=name,
                evidence=operation.waiting,
                hint=f"run `ovenbird operation wait {operation.id}`; `ovenbird host add` can then add it again",
            )

    async def abort_step(self, operation: Operation) -> Step:
        """Return the host to service."""
        await self.undo(operation)
        is_there = await self.declared_host(operation.host) is not None
        return Finished(f"{operation.host} {'stays in the cluster' if is_there else 'has already been removed'}")

    def can_take_over(self, operation: Operation) -> bool:
        """Whether this is another host than the one to remove, whose agent would stop midway."""
        return operation.host != self.service.node

    async def undo(self, operation: Operation) -> None:
        """Undrain the host if this operation has drained it."""
        name, is_own = operation.host, DRAINED in operation.checkpoint and DELETED not in operation.checkpoint
        if is_own and name in self.service.store.state.drained and name in self.service.gateways.names:
            await GatewayOperations(self.service).undrain(name)

    def _undrained(self) -> set[str]:
        return set(self.service.gateways.names) - set(self.service.store.state.drained)

    async def _checked(self, operation: Operation, host: Host) -> Leaving:
        """Return the state of the host once all checks pass. Raises Refused if they do not within `SETTLE_S`."""
        async for _ in async_attempts(SETTLE_S, POLL_S):
            leaving = await self.checks.observe(host)
            if operation.activity is Activity.REMOVE_DOWN_HOST and not leaving.is_down:
                # It was admitted past other operations and a pause only because it was down.
                raise Refused(
                    f"{host.name} was down when its removal began, but is running again; it was not removed",
                    code="host_lives",
                    subject=host.name,
                    hint="to remove the running host, repeat the command",
                )
            try:
                await self.checks.check(leaving, force=operation.arguments["force"])
            except Refused as error:
                now = await self.records.update(operation.id, partial(replace, waiting=f"retrying: {error.message}"))
                if now.state is not State.RUNNING:
                    raise
                operation, refusal = now, error
            else:
                return leaving
        raise refusal

    def _propose_deletion(self, id_: str, leaving: Leaving) -> Proposal[None]:
        """Propose to delete the host and to record that in one transaction, which excludes a concurrent abort."""
        state, now, name = self.service.store.state, self.records.get(id_), leaving.host.name
        if now.state is not State.RUNNING or now.executor != self.service.node:
            return Proposal(None, None)
        result = leaving.to_json()
        if DRAINED in now.checkpoint:
            result["left"]["routers"] = now.result["left"]["routers"]
        step = Advanced(f"deleted Host/{name}", {DELETED: True, MEMBERS: leaving.members}, result)
        text = with_operation(state.marks, after_step(now, step, int(time.time())))
        txn = put_mark(state, OPERATIONS_MARK, text, f"remove {name}").txn
        return delete_host(state, name, txn) if txn is not None else Proposal(None, None)

    async def _await_members(self, operation: Operation) -> Step:
        name, members = operation.host, operation.checkpoint[MEMBERS]
        voters = await probe_voters(self.service.cluster, self.layout) if members else {}
        if not (databases := still_listed(voters, members)):
            _log.warning(HOST_LEFT, extra={"host": name, "routers": operation.result["left"]["routers"]})
            return Finished(f"the members of {name} have left all databases" if members else "")
        is_paused = self.service.store.paused
        is_due = is_paused or abs(time.time() - operation.progressed_s) > AUTOMATIC_S
        deleted = [each.checkpoint[MEMBERS] for each in self.records.all() if is_removing(each) and is_deleted(each)]
        if is_due and (dead := next_dead_member(voters, deleted)) is not None:
            database, removal = dead
            try:
                await self.checks.members.remove(database, removal.leaving.sid)
            except Refused as error:  # the host is deleted, so there is no way back
                return Waiting(error.message)
        why = "the cluster is paused" if is_paused else "a running member leaves only while all others are up"
        listed = ", ".join(database.short for database in databases)
        return Waiting(f"waiting for the members of {name} to leave {listed}" + (f" ({why})" if is_due else ""))
