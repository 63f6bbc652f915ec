"""`move-leader` and `host restart`: any central host's API takes the order, the agent of that host carries it out."""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Any
from uuid import uuid4

from starlette.requests import Request

from ovenbird.api import bodies
from ovenbird.api.boundary import field, json_body
from ovenbird.api.calls import Call, Permission
from ovenbird.api.hosts.replicas import switch_over
from ovenbird.api.hosts.unknown import unknown_host
from ovenbird.api.hosts.voters import MAINTENANCE_PROBE_S, check_membership_known, probe_voters
from ovenbird.api.hosts.worker import STEP_S, check_pause, step_json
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
"""Three heartbeats of an agent."""


async def run_maintenance(
    service: ControllerService, layout: Layout, name: str, databases: Collection[str], *, restarts: bool, dry_run: bool
) -> dict[str, Any]:
    """Have others lead a host's databases, and restart them if asked to; return each step when all is done."""
    await service.store.ready(READY_S)
    host = _central_host(service, name)
    if unknown := set(databases) - {database.short for database in Database}:
        known = [database.short for database in Database]
        raise UserError(f"there is no database {min(unknown)}", subject=min(unknown), hint=f"{', '.join(known)}")
    if service.cluster.is_active_backup:
        return await _run_active_backup(service, layout, name, databases, restarts=restarts, dry_run=dry_run)
    seats = await probe_voters(service.cluster, layout, MAINTENANCE_PROBE_S)
    check_membership_known(seats, service.node)
    chosen = [database for database in Database if not databases or database.short in databases]
    pauses = {database: check_pause(seats, database, name, restarts=restarts) for database in chosen}
    told = {"host": host.name, "restarts": restarts, "dry_run": dry_run}
    if dry_run:
        return told | {"steps": [step_json(database, pause) for database, pause in pauses.items()]}
    age_s = service.realisation.heartbeat_age_s(name)
    if age_s is None or age_s > AGENT_TIMEOUT_S:
        hint = f"`systemctl status ovenbird` on {name}"
        raise Refused(f"the agent of {name} is silent, and it does the work", code="no_agent", subject=name, hint=hint)
    order = MaintenanceRequest(
        id=uuid4().hex[:8],
        host=name,
        restarts=restarts,
        databases=tuple(database.short for database in chosen),
        until_s=int(time.time() + STEP_S),
    )
    return told | {"steps": await _submit_and_wait(service, order)}


async def _run_active_backup(
    service: ControllerService, layout: Layout, name: str, databases: Collection[str], *, restarts: bool, dry_run: bool
) -> dict[str, Any]:
    """Have another host's copies become the active ones: Pacemaker does that, and all three move together."""
    if restarts:
        hint = f"`ovenbird move-leader {name}`, then `systemctl restart 'ovenbird-*_db'` there"
        raise Refused("only databases that a majority keeps restart one by one", code="has_backups", hint=hint)
    if len(databases) not in (0, len(Database)):
        raise Refused("active-backup databases move together", code="has_backups", hint="leave out --database")
    return await switch_over(service, layout, name, dry_run=dry_run)


def _central_host(service: ControllerService, name: str) -> Host:
    host = service.cluster.host(name)
    if host is None:
        raise unknown_host(name, (each.name for each in service.cluster.centrals))
    if not host.is_central:
        raise Refused(
            f"{name} is no central host: it has no databases",
            code="not_central",
            subject=name,
            hint=f"`systemctl reboot` on {name} hands over what it carries first",
        )
    return host


async def _submit_and_wait(service: ControllerService, order: MaintenanceRequest) -> list[Mapping[str, Any]]:
    """Give an order, and return what was done when it is over."""
    store = service.store
    earlier, now = latest_request(store.state), order
    await store.write(lambda: propose_request(store.state, order, time.time()))
    while not now.is_over:
        try:
            await store.wait_for(lambda: latest_request(store.state) not in (None, earlier, now), timeout_s=STEP_S)  # noqa: B023
        except TimeoutError:
            await store.write(lambda: propose_progress(store.state, replace(now, is_over=True)))  # noqa: B023
            raise Timeout(
                f"{order.host} has not gone on with its databases for {STEP_S:g} s",
                subject=order.host,
                hint=f"its agent's log says why: `journalctl -u ovenbird` on {order.host}",
            ) from None
        there = latest_request(store.state)
        if there is None or there.id != order.id:
            raise Refused("another order has taken its place", code="busy", subject=order.host, hint="ask again")
        now = there
    if now.error is not None:
        raise from_json(dict(now.error))
    return list(now.done)


def maintenance_routes(service: ControllerService, layout: Layout) -> list[Call]:
    """Return the endpoints for planned work on central hosts."""

    async def restart(request: Request) -> Any:
        body = await json_body(request)
        dry_run = field(body, "dry_run", bool, default=False)
        return await run_maintenance(service, layout, field(body, "host", str), (), restarts=True, dry_run=dry_run)

    async def move_leader(request: Request) -> Any:
        body = await json_body(request)
        databases = [str(each) for each in field(body, "databases", list, default=[])]
        dry_run = field(body, "dry_run", bool, default=False)
        return await run_maintenance(
            service, layout, field(body, "host", str), databases, restarts=False, dry_run=dry_run
        )

    return [
        Call("/v1/hosts/restart", restart, Permission.OPERATE, timeout_s=None, method="POST", takes=bodies.OfHost),
        Call(
            "/v1/hosts/move-leader", move_leader, Permission.OPERATE, timeout_s=None, method="POST", takes=bodies.Lead
        ),
    ]
