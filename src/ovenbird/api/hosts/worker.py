"""Carries out what an operator orders for this host's databases, judging each step anew: members may have gone since.

A step that would cost a quorum is never begun.
"""

from __future__ import annotations

import asyncio
import logging
import time
from contextlib import suppress
from dataclasses import replace
from typing import Any

from ovenbird.api.hosts.voters import MAINTENANCE_PROBE_S, Voters, check_membership_known, probe_voters
from ovenbird.central.maintenance import DatabaseMaintenance
from ovenbird.controller.declared.maintenance_requests import MaintenanceRequest, latest_request, propose_progress
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError, Refused, Unavailable
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.raft.quorum import Liveness, MemberRestart, has_quorum, remedy, unresponsive_members

STEP_DONE = "database.planned_work"
STEP_S = 180.0
"""Longest time for one database: more than the sum of what `PlannedWork` waits for."""
PROGRESS_ATTEMPTS = 3

_log = logging.getLogger(__name__)


class Worker:
    """Carries out orders for this host."""

    def __init__(self, service: ControllerService, layout: Layout) -> None:
        host = service.cluster.host(service.node)
        assert host is not None
        self._service = service
        self._layout = layout
        self._host = host
        self._work = DatabaseMaintenance(service.cluster, host, layout)
        self._begun = ""
        """The latest order: none is carried out twice."""
        self._news = asyncio.Event()
        service.store.subscribe(lambda _: self._news.set())

    async def run(self) -> None:
        """Wait for orders until cancelled."""
        while True:
            self._news.clear()
            if (order := self._pending_request()) is not None:
                self._begun = order.id
                await self._execute(order)
            await self._news.wait()

    def _pending_request(self) -> MaintenanceRequest | None:
        order = latest_request(self._service.store.state)
        if order is None or order.host != self._host.name or order.is_over or order.id == self._begun:
            return None
        return order if order.until_s > time.time() else None

    async def _execute(self, order: MaintenanceRequest) -> None:
        try:
            for database in Database:
                if database.short in order.databases:
                    step = await self._run_step(database, restarts=order.restarts)
                    order = replace(order, done=(*order.done, step), until_s=int(time.time() + STEP_S))
                    await self._record_progress(order)
            if order.restarts:
                await self._work.restart_northd()
        except OvenbirdError as error:
            order = replace(order, error=error.to_json())
        except (OvsdbError, OSError) as error:
            told = Unavailable(f"a database server of {order.host} does not answer: {error}", subject=order.host)
            order = replace(order, error=told.to_json())
        await self._record_progress(replace(order, is_over=True))

    async def _run_step(self, database: Database, *, restarts: bool) -> dict[str, Any]:
        began_s = time.monotonic()
        seats = await probe_voters(self._service.cluster, self._layout, MAINTENANCE_PROBE_S)
        check_membership_known(seats, self._host.name)
        pause = check_pause(seats, database, self._host.name, restarts=restarts)
        leader = await self._work.transfer_leadership(database)
        if restarts:
            await self._work.restart(database)
        took_ms = round(1000 * (time.monotonic() - began_s))
        hosts = {
            self._service.cluster.raft_remote(each, database): each.name for each in self._service.cluster.centrals
        }
        step = step_json(database, pause) | {"leader": hosts.get(leader, leader), "took_ms": took_ms}
        _log.warning(STEP_DONE, extra={"restarts": restarts, **step})
        return step

    async def _record_progress(self, order: MaintenanceRequest) -> None:
        """Note how far it is; the database that keeps the note may be the one that has just begun anew."""
        store = self._service.store
        for _ in range(PROGRESS_ATTEMPTS):
            with suppress(OvenbirdError):
                return await store.write(lambda: propose_progress(store.state, order))


def check_pause(seats: Voters, database: Database, host: str, *, restarts: bool) -> MemberRestart:
    """Return what it means for a database when a host's member pauses, or only leads no more. Raises Refused."""
    each = seats[database]
    own = next((seat for seat in each if seat.host == host and seat.life is Liveness.UP), None)
    if own is None and host in unresponsive_members(each):
        message = f"the member of {database.short} on {host} did not answer"
        raise Refused(message, code="host_off", subject=host, hint=remedy(seat for seat in each if seat.host == host))
    if own is None:
        hint = f"is {host} on? `ovenbird host list` shows its members"
        raise Refused(f"{host} has no living member of {database.short}", code="host_off", subject=host, hint=hint)
    pause = MemberRestart(each, own)
    if len(each) == 1:
        raise Refused(
            f"{host} is the only member of {database.short}",
            code="only_member",
            subject=host,
            evidence=pause.quorum_check,
            hint="`ovenbird host add NAME` for two more hosts: then one may be away",
        )
    if pause.is_safe or (not restarts and has_quorum(each)):
        return pause
    if silent := ", ".join(unresponsive_members(pause.rest)):
        message = f"cannot confirm that {database.short} has a quorum without {host}: {silent} did not answer"
    elif has_quorum(each):
        message = f"without {host}, {database.short} would have no quorum"
    else:
        message = f"{database.short} has no quorum, and so no leader"
    raise Refused(
        message,
        code="quorum",
        subject=host,
        evidence=pause.quorum_check,
        hint=remedy(pause.rest) or "a third central host makes room: `ovenbird host add NAME`",
    )


def step_json(database: Database, pause: MemberRestart) -> dict[str, Any]:
    """Return what is told of a step in any case."""
    return {"database": database.short, "host": pause.restarting.name, "arithmetic": pause.quorum_check}
