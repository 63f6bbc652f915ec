"""`db restart` and `db move-leader`, and the same steps inside other operations.

Only a host's own agent can control its servers. The executor therefore posts a request for that host
(`operations.databases.worker`), and follows its progress.
"""

import time
from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Any

from ovenbird.central.databases.probes import MAINTENANCE_PROBE_S, check_membership_known, probe_voters
from ovenbird.controller.records.maintenance import (
    MaintenanceRequest,
    latest_request,
    propose_progress,
    propose_request,
)
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Database
from ovenbird.model.errors import Refused, Timeout, UserError
from ovenbird.model.layout import Layout
from ovenbird.model.records.operations import Activity, Kind, Operation
from ovenbird.model.replies import Maintained
from ovenbird.operations.databases.active_backup import switch_over
from ovenbird.operations.databases.worker import STEP_S, check_pause, step_json
from ovenbird.operations.records import unknown_host
from ovenbird.operations.runner import Procedure
from ovenbird.plan.operations.progress import Failed, Finished, Step, Waiting

READY_S = 4.0
ALL_DATABASES = tuple(database.short for database in Database)


async def check_maintenance(
    service: ControllerService, layout: Layout, name: str, databases: Collection[str] = (), *, restarts: bool
) -> Maintained:
    """Return the steps that maintenance on a host would take, as the response to a dry run. Raises Refused."""
    await service.store.ready(READY_S)
    _check_names(service, name, databases)
    if service.cluster.is_active_backup:
        if restarts:
            hint = f"run `ovenbird db move-leader {name}`, then `systemctl restart 'ovenbird-*_db.service'` on {name}"
            raise Refused("only Raft databases can be restarted one at a time", code="has_backups", hint=hint)
        if 0 < len(set(databases)) < len(Database):
            message = "active-backup databases can only be moved together"
            raise Refused(message, code="has_backups", hint="omit --database")
        return await switch_over(service, layout, name, dry_run=True)
    voters = await probe_voters(service.cluster, layout, MAINTENANCE_PROBE_S)
    check_membership_known(voters, service.node)
    chosen = [database for database in Database if not databases or database.short in databases]
    steps = [step_json(database, check_pause(voters, database, name, restarts=restarts)) for database in chosen]
    return {"host": name, "restarts": restarts, "dry_run": True, "steps": steps}


async def maintenance_step(
    service: ControllerService,
    layout: Layout,
    key: str,
    host: str,
    databases: Collection[str] = (),
    *,
    restarts: bool,
) -> Waiting | Finished | Failed:
    """Move leadership away from a host and optionally restart its servers. Call it until it stops waiting.

    `key` identifies this piece of work, and must contain the operation's ID. The result's `steps` describe it.
    """
    if service.cluster.is_active_backup:
        try:
            return Finished("", await switch_over(service, layout, host, dry_run=False))
        except (Refused, Timeout) as error:
            return Failed(error.to_json())
    store, request = service.store, latest_request(service.store.state)
    request_id = f"op-{key}"
    if request is None or request.id != request_id:
        chosen = tuple(name for name in ALL_DATABASES if not databases or name in databases)
        until_s = int(time.time() + STEP_S)
        new = MaintenanceRequest(id=request_id, host=host, restarts=restarts, databases=chosen, until_s=until_s)
        try:
            await store.write(lambda: propose_request(store.state, new, time.time()))
        except Refused as error:
            return Waiting(error.message)
        request = new
    return _outcome(request)


async def cancel_maintenance(service: ControllerService, operation: Operation) -> None:
    """Withdraw an operation's request. The host finishes the database that it is working on."""
    await withdraw_request(service, operation.checkpoint.get("request", operation.id))


async def withdraw_request(service: ControllerService, key: str) -> None:
    """Withdraw the latest request if its ID contains this key."""
    store, request = service.store, latest_request(service.store.state)
    if request is not None and key in request.id:
        await store.write(lambda: propose_progress(store.state, replace(request, is_over=True)))


def _outcome(request: MaintenanceRequest) -> Waiting | Finished | Failed:
    if request.error is not None:
        return Failed(request.error)
    if request.is_over:
        steps = list(request.done)
        return Finished("", {"host": request.host, "restarts": request.restarts, "dry_run": False, "steps": steps})
    if request.until_s < time.time():
        message = f"database maintenance on {request.host} has made no progress for {STEP_S:g} s"
        hint = f"run `journalctl -u ovenbird` on {request.host} for details"
        return Failed(Timeout(message, subject=request.host, hint=hint).to_json())
    left = request.databases[len(request.done) :]
    if not request.restarts:
        return Waiting(f"moving the leadership of {(left or request.databases)[0]} away from {request.host}")
    return Waiting(f"restarting {left[0] if left else 'ovn-northd'} on {request.host}")


class Maintenance(Procedure):
    """Restarts a host's databases, or transfers their leadership."""

    async def request(
        self, name: str, databases: Collection[str], *, restarts: bool, dry_run: bool
    ) -> Operation | Maintained:
        """Start the operation. A dry run, or a switchover that has nothing to do, returns its response instead."""
        await self.service.store.ready(READY_S)
        _check_names(self.service, name, databases)
        request, hosts = _request(name, databases, restarts=restarts), self.records.hosts()
        if not dry_run and (running := self.records.running(request)) is not None:
            return running
        self.records.check_conflicts(request.activity, name)
        checked = await check_maintenance(self.service, self.layout, name, databases, restarts=restarts)
        if dry_run or not checked["steps"]:
            return checked | {"dry_run": dry_run}
        if not self.service.cluster.is_active_backup and not self.records.is_reporting(name):
            message = f"the agent on {name} must perform this operation, but it is not reporting"
            raise Refused(message, code="no_agent", subject=name, hint=f"run `systemctl status ovenbird` on {name}")
        return await self.records.start(request, checked=hosts)

    async def step(self, operation: Operation) -> Step:
        """Post the request, and wait until the host has completed it."""
        key, restarts = operation.checkpoint.get("request", operation.id), operation.kind is Kind.RESTART
        databases = operation.arguments["databases"]
        step = await maintenance_step(self.service, self.layout, key, operation.host, databases, restarts=restarts)
        return replace(step, text=_summary(step.result)) if isinstance(step, Finished) else step

    async def abort_step(self, operation: Operation) -> Step:
        """Skip the databases whose turn has not come."""
        await cancel_maintenance(self.service, operation)
        return Finished("the remaining databases were skipped")


def _request(host: str, databases: Collection[str], *, restarts: bool) -> Operation:
    kind, activity = (Kind.RESTART, Activity.RESTART) if restarts else (Kind.MOVE_LEADER, Activity.MOVE_LEADER)
    chosen = [name for name in ALL_DATABASES if not databases or name in databases]
    return Operation(kind=kind, activity=activity, host=host, arguments={"databases": chosen})


def _summary(result: Mapping[str, Any]) -> str:
    databases = ", ".join(step["database"] for step in result["steps"]) or "no database"
    if result["restarts"]:
        return f"restarted {databases} and ovn-northd on {result['host']}"
    return f"moved the leadership of {databases} away from {result['host']}"


def _check_names(service: ControllerService, name: str, databases: Collection[str]) -> None:
    host = service.cluster.host(name)
    if host is None:
        raise unknown_host(name, (each.name for each in service.cluster.centrals))
    if not host.is_central:
        raise Refused(
            f"{name} is not a central host, so it has no databases",
            code="not_central",
            subject=name,
            hint=f"to restart the host, run `systemctl reboot` on {name}; it moves its routers away first",
        )
    if unknown := set(databases) - set(ALL_DATABASES):
        hint = f"valid databases: {', '.join(ALL_DATABASES)}"
        raise UserError(f"unknown database {min(unknown)}", subject=min(unknown), hint=hint)
