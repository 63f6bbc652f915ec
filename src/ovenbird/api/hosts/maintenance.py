"""`db move-leader` and `db restart`: any central host accepts the request, and the target's agent executes it."""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Any
from uuid import uuid4

from starlette.requests import Request

from ovenbird.api.calls import Call, Permission
from ovenbird.api.hosts.replicas import switch_over
from ovenbird.api.hosts.unknown import unknown_host
from ovenbird.api.hosts.voters import MAINTENANCE_PROBE_S, check_membership_known, probe_voters
from ovenbird.api.hosts.worker import STEP_S, check_pause, step_json
from ovenbird.api.schemas.maintenance import MoveLeader, Restart
from ovenbird.controller.declared.maintenance_requests import (
    MaintenanceRequest,
    latest_request,
    propose_progress,
    propose_request,
)
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Database, Host
from ovenbird.model.errors import Refused, Timeout, UserError, from_json
from ovenbird.model.layout import Layout

READY_S = 4.0
AGENT_TIMEOUT_S = 15.0
"""Three agent heartbeats."""


async def run_maintenance(
    service: ControllerService, layout: Layout, name: str, databases: Collection[str], *, restarts: bool, dry_run: bool
) -> dict[str, Any]:
    """Transfer database leadership away from a host, optionally restart its servers, and return the completed steps."""
    await service.store.ready(READY_S)
    host = _central_host(service, name)
    if unknown := set(databases) - {database.short for database in Database}:
        known = [database.short for database in Database]
        raise UserError(
            f"unknown database {min(unknown)}", subject=min(unknown), hint=f"valid databases: {', '.join(known)}"
        )
    if service.cluster.is_active_backup:
        return await _run_active_backup(service, layout, name, databases, restarts=restarts, dry_run=dry_run)
    voters = await probe_voters(service.cluster, layout, MAINTENANCE_PROBE_S)
    check_membership_known(voters, service.node)
    chosen = [database for database in Database if not databases or database.short in databases]
    pauses = {database: check_pause(voters, database, name, restarts=restarts) for database in chosen}
    response = {"host": host.name, "restarts": restarts, "dry_run": dry_run}
    if dry_run:
        return response | {"steps": [step_json(database, pause) for database, pause in pauses.items()]}
    age_s = service.realisation.heartbeat_age_s(name)
    if age_s is None or age_s > AGENT_TIMEOUT_S:
        hint = f"run `systemctl status ovenbird` on {name}"
        raise Refused(
            f"the agent on {name} must perform this operation, but it is not reporting",
            code="no_agent",
            subject=name,
            hint=hint,
        )
    request = MaintenanceRequest(
        id=uuid4().hex[:8],
        host=name,
        restarts=restarts,
        databases=tuple(database.short for database in chosen),
        until_s=int(time.time() + STEP_S),
    )
    return response | {"steps": await _submit_and_wait(service, request)}


async def _run_active_backup(
    service: ControllerService, layout: Layout, name: str, databases: Collection[str], *, restarts: bool, dry_run: bool
) -> dict[str, Any]:
    """Switch active-backup databases over to another host. Pacemaker moves all three together."""
    if restarts:
        hint = f"run `ovenbird db move-leader {name}`, then `systemctl restart 'ovenbird-*_db'` on {name}"
        raise Refused("only Raft databases can be restarted one at a time", code="has_backups", hint=hint)
    if len(databases) not in (0, len(Database)):
        raise Refused("active-backup databases can only be moved together", code="has_backups", hint="omit --database")
    return await switch_over(service, layout, name, dry_run=dry_run)


def _central_host(service: ControllerService, name: str) -> Host:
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
    return host


async def _submit_and_wait(service: ControllerService, request: MaintenanceRequest) -> list[Mapping[str, Any]]:
    """Submit a request, wait until it has finished, and return the completed steps."""
    store = service.store
    earlier, now = latest_request(store.state), request
    await store.write(lambda: propose_request(store.state, request, time.time()))
    while not now.is_over:
        try:
            await store.wait_for(lambda: latest_request(store.state) not in (None, earlier, now), timeout_s=STEP_S)  # noqa: B023
        except TimeoutError:
            await store.write(lambda: propose_progress(store.state, replace(now, is_over=True)))  # noqa: B023
            raise Timeout(
                f"database maintenance on {request.host} has made no progress for {STEP_S:g} s",
                subject=request.host,
                hint=f"run `journalctl -u ovenbird` on {request.host} for details",
            ) from None
        there = latest_request(store.state)
        if there is None or there.id != request.id:
            raise Refused(
                "the request was superseded by another one", code="busy", subject=request.host, hint="try again"
            )
        now = there
    if now.error is not None:
        raise from_json(dict(now.error))
    return list(now.done)


def maintenance_routes(service: ControllerService, layout: Layout) -> list[Call]:
    """Return the routes for database maintenance on central hosts."""

    async def restart(request: Request, body: Restart) -> Any:
        return await run_maintenance(service, layout, body.host, (), restarts=True, dry_run=body.dry_run)

    async def move_leader(request: Request, body: MoveLeader) -> Any:
        return await run_maintenance(service, layout, body.host, body.databases, restarts=False, dry_run=body.dry_run)

    return [
        Call("/v1/hosts/restart", restart, Permission.OPERATE, timeout_s=None, method="POST"),
        Call("/v1/hosts/move-leader", move_leader, Permission.OPERATE, timeout_s=None, method="POST"),
    ]
