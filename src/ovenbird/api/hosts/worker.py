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

from ovenbird.api.hosts.seats import PATIENT_S, Seats, ask_seats, check_known
from ovenbird.central.planned_work import PlannedWork
from ovenbird.controller.declared.orders import Order, go_on, order_of
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError, Refused, Unavailable
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.raft.quorum import Life, Pause, has_quorum, remedy, unanswered

STEP_DONE = "database.planned_work"
STEP_S = 180.0
"""Longest time for one database: more than the sum of what `PlannedWork` waits for."""
TELL_TIMES = 3

_log = logging.getLogger(__name__)


class Worker:
    """Carries out orders for this host."""

    def __init__(self, service: ControllerService, layout: Layout) -> None:
        host = service.cluster.host(service.node)
        assert host is not None
        self._service = service
        self._layout = layout
        self._host = host
        self._work = PlannedWork(service.cluster, host, layout)
        self._begun = ""
        """The latest order: none is carried out twice."""
        self._news = asyncio.Event()
        service.store.subscribe(lambda _: self._news.set())

    async def run(self) -> None:
        """Wait for orders until cancelled."""
        while True:
            self._news.clear()
            if (order := self._mine()) is not None:
                self._begun = order.id
                await self._carry_out(order)
            await self._news.wait()

    def _mine(self) -> Order | None:
        order = order_of(self._service.store.state)
        if order is None or order.host != self._host.name or order.is_over or order.id == self._begun:
            return None
        return order if order.until_s > time.time() else None

    async def _carry_out(self, order: Order) -> None:
        try:
            for database in Database:
                if database.short in order.databases:
                    step = await self._do(database, restarts=order.restarts)
                    order = replace(order, done=(*order.done, step), until_s=int(time.time() + STEP_S))
                    await self._tell(order)
            if order.restarts:
                await self._work.restart_northd()
        except OvenbirdError as error:
            order = replace(order, error=error.to_json())
        except (OvsdbError, OSError) as error:
            told = Unavailable(f"a database server of {order.host} does not answer: {error}", subject=order.host)
            order = replace(order, error=told.to_json())
        await self._tell(replace(order, is_over=True))

    async def _do(self, database: Database, *, restarts: bool) -> dict[str, Any]:
        began_s = time.monotonic()
        seats = await ask_seats(self._service.cluster, self._layout, PATIENT_S)
        check_known(seats, self._host.name)
        pause = judged(seats, database, self._host.name, restarts=restarts)
        leader = await self._work.hand_on(database)
        if restarts:
            await self._work.restart(database)
        took_ms = round(1000 * (time.monotonic() - began_s))
        hosts = {
            self._service.cluster.raft_remote(each, database): each.name for each in self._service.cluster.centrals
        }
        step = step_of(database, pause) | {"leader": hosts.get(leader, leader), "took_ms": took_ms}
        _log.warning(STEP_DONE, extra={"restarts": restarts, **step})
        return step

    async def _tell(self, order: Order) -> None:
        """Note how far it is; the database that keeps the note may be the one that has just begun anew."""
        store = self._service.store
        for _ in range(TELL_TIMES):
            with suppress(OvenbirdError):
                return await store.write(lambda: go_on(store.state, order))


def judged(seats: Seats, database: Database, host: str, *, restarts: bool) -> Pause:
    """Return what it means for a database when a host's member pauses, or only leads no more. Raises Refused."""
    each = seats[database]
    own = next((seat for seat in each if seat.host == host and seat.life is Life.LIVES), None)
    if own is None and host in unanswered(each):
        message = f"the member of {database.short} on {host} did not answer"
        raise Refused(message, code="host_off", subject=host, hint=remedy(seat for seat in each if seat.host == host))
    if own is None:
        hint = f"is {host} on? `ovenbird host list` shows its members"
        raise Refused(f"{host} has no living member of {database.short}", code="host_off", subject=host, hint=hint)
    pause = Pause(each, own)
    if len(each) == 1:
        raise Refused(
            f"{host} is the only member of {database.short}",
            code="only_member",
            subject=host,
            evidence=pause.arithmetic,
            hint="`ovenbird host add NAME` for two more hosts: then one may be away",
        )
    if pause.is_safe or (not restarts and has_quorum(each)):
        return pause
    if silent := ", ".join(unanswered(pause.rest)):
        message = f"cannot confirm that {database.short} has a quorum without {host}: {silent} did not answer"
    elif has_quorum(each):
        message = f"without {host}, {database.short} would have no quorum"
    else:
        message = f"{database.short} has no quorum, and so no leader"
    raise Refused(
        message,
        code="quorum",
        subject=host,
        evidence=pause.arithmetic,
        hint=remedy(pause.rest) or "a third central host makes room: `ovenbird host add NAME`",
    )


def step_of(database: Database, pause: Pause) -> dict[str, Any]:
    """Return what is told of a step in any case."""
    return {"database": database.short, "host": pause.pausing.name, "arithmetic": pause.arithmetic}
