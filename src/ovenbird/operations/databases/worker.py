"""Executes maintenance requests for this host's databases.

The quorum check is repeated before each step, because members may have failed since the request was accepted. A step
that would lose quorum is never started.
"""

import asyncio
import logging
import time
from contextlib import suppress
from dataclasses import replace

from ovenbird.central.databases.probes import MAINTENANCE_PROBE_S, Voters, check_membership_known, probe_voters
from ovenbird.central.maintenance import DatabaseMaintenance
from ovenbird.controller.records.maintenance import MaintenanceRequest, latest_request, propose_progress
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError, Refused, Unavailable
from ovenbird.model.layout import Layout
from ovenbird.model.replies import MaintenanceStep
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.raft.quorum import Liveness, MemberRestart, has_quorum, remedy, unresponsive_members
from ovenbird.process.tasks import first_of

STEP_DONE = "database.planned_work"
STEP_S = 180.0
"""A request expires after this time, unless its host is still working on it."""
PROGRESS_ATTEMPTS = 3

_log = logging.getLogger(__name__)


class Worker:
    """Executes the maintenance requests for this host."""

    def __init__(self, service: ControllerService, layout: Layout) -> None:
        host = service.cluster.host(service.node)
        assert host is not None
        self._service = service
        self._layout = layout
        self._host = host
        self._work = DatabaseMaintenance(service.cluster, host, layout)
        self._begun = ""
        """ID of the latest request, so that no request is executed twice."""
        self._changed = asyncio.Event()
        service.store.subscribe(lambda _: self._changed.set())

    async def run(self) -> None:
        """Wait for requests and execute them until cancelled."""
        while True:
            self._changed.clear()
            if (request := self._pending_request()) is not None:
                self._begun = request.id
                await self._execute(request)
            await self._changed.wait()

    def _pending_request(self) -> MaintenanceRequest | None:
        request = latest_request(self._service.store.state)
        if request is None or request.host != self._host.name or request.is_over or request.id == self._begun:
            return None
        return request if request.until_s > time.time() else None

    async def _execute(self, request: MaintenanceRequest) -> None:
        try:
            for database in Database:
                # After a restart of this agent, some databases may be done already.
                if database.short in request.databases[len(request.done) :] and self._is_wanted(request):
                    step = asyncio.ensure_future(self._run_step(database, restarts=request.restarts))
                    await first_of(step, self._keep_extending(request))
                    request = replace(request, done=(*request.done, step.result()), until_s=int(time.time() + STEP_S))
                    await self._record_progress(request)
            if request.restarts and self._is_wanted(request):
                await self._work.restart_northd()
        except OvenbirdError as error:
            request = replace(request, error=error.to_json())
        except (OvsdbError, OSError) as error:
            unavailable = Unavailable(
                f"a database server on {request.host} is not responding: {error}", subject=request.host
            )
            request = replace(request, error=unavailable.to_json())
        await self._record_progress(replace(request, is_over=True))

    async def _keep_extending(self, request: MaintenanceRequest) -> None:
        while True:
            await asyncio.sleep(STEP_S / 3)
            if self._is_wanted(request):
                await self._record_progress(replace(request, until_s=int(time.time() + STEP_S)))

    def _is_wanted(self, request: MaintenanceRequest) -> bool:
        """Whether the request has not been withdrawn."""
        now = latest_request(self._service.store.state)
        return now is not None and now.id == request.id and not now.is_over

    async def _run_step(self, database: Database, *, restarts: bool) -> MaintenanceStep:
        began_s = time.monotonic()
        voters = await probe_voters(self._service.cluster, self._layout, MAINTENANCE_PROBE_S)
        check_membership_known(voters, self._host.name)
        # Two members cannot get their TLS keys without a moment in which writes wait.
        may_lose_quorum = bool(self._service.cluster.unencrypted) and len(self._service.cluster.centrals) == 2
        pause = check_pause(voters, database, self._host.name, restarts=restarts and not may_lose_quorum)
        leader = await self._work.transfer_leadership(database)
        if restarts:
            await self._work.restart(database)
        took_ms = round(1000 * (time.monotonic() - began_s))
        hosts = {
            self._service.cluster.raft_remote(each, database): each.name for each in self._service.cluster.centrals
        }
        step: MaintenanceStep = {**step_json(database, pause), "leader": hosts.get(leader, leader), "took_ms": took_ms}
        _log.warning(STEP_DONE, extra={"restarts": restarts, **step})
        return step

    async def _record_progress(self, request: MaintenanceRequest) -> None:
        """Record the progress, with retries: the database that stores it may be the one that has just restarted."""
        store = self._service.store
        for _ in range(PROGRESS_ATTEMPTS):
            with suppress(OvenbirdError):
                return await store.write(lambda: propose_progress(store.state, request))


def check_pause(voters: Voters, database: Database, host: str, *, restarts: bool) -> MemberRestart:
    """Check that a database keeps quorum while a host's member restarts or steps down. Raises Refused if not."""
    each = voters[database]
    own = next((voter for voter in each if voter.host == host and voter.life is Liveness.UP), None)
    if own is None and host in unresponsive_members(each):
        message = f"the {database.short} member on {host} did not respond"
        raise Refused(
            message, code="host_off", subject=host, hint=remedy(voter for voter in each if voter.host == host)
        )
    if own is None:
        hint = f"check that {host} is up; `ovenbird db members` shows its members"
        raise Refused(f"{host} has no running member of {database.short}", code="host_off", subject=host, hint=hint)
    pause = MemberRestart(each, own)
    if len(each) == 1:
        raise Refused(
            f"{host} is the only member of {database.short}",
            code="only_member",
            subject=host,
            evidence=pause.quorum_check,
            hint="add two more central hosts with `ovenbird host add NAME`, so that one can be down",
        )
    if pause.is_safe or (not restarts and has_quorum(each)):
        return pause
    if unresponsive := ", ".join(unresponsive_members(pause.rest)):
        message = f"cannot confirm that {database.short} has quorum without {host}: {unresponsive} did not respond"
    elif has_quorum(each):
        message = f"{database.short} would lose quorum without {host}"
    else:
        message = f"{database.short} has no quorum and therefore no leader"
    raise Refused(
        message,
        code="quorum",
        subject=host,
        evidence=pause.quorum_check,
        hint=remedy(pause.rest) or "add a third central host with `ovenbird host add NAME`",
    )


def step_json(database: Database, pause: MemberRestart) -> MaintenanceStep:
    """Return the JSON fields that every step has."""
    return {"database": database.short, "host": pause.restarting.name, "arithmetic": pause.quorum_check}
