"""Rolling upgrades: their status, and the steps before and after a host's reboot.

First the host's routers and database leadership move to other hosts. Then the operator upgrades the packages and
reboots it, and the active controller returns it to service (`ovenbird.controller.reconcile.upgrade`). Repeating the
request resumes from the current stage.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from typing import Any

from starlette.requests import Request

from ovenbird.api.calls import Call, Permission
from ovenbird.api.hosts.leaving import wait_until_drained
from ovenbird.api.hosts.maintenance import AGENT_TIMEOUT_S, run_maintenance
from ovenbird.api.hosts.unknown import unknown_host
from ovenbird.api.pausing import refuse_paused
from ovenbird.api.schemas.upgrade import UpgradeHost
from ovenbird.controller.declared.maintenance_requests import drop_mark, put_mark
from ovenbird.controller.declared.records import NodeRecord
from ovenbird.controller.declared.writer import Proposal
from ovenbird.controller.gateway_operations import GatewayOperations
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Database, Host
from ovenbird.model.errors import OvenbirdError, Problem, Refused
from ovenbird.model.layout import Layout
from ovenbird.model.upgrading import MARK, Upgrading, read_upgrading
from ovenbird.plan.operations.upgrade_steps import (
    HostUpgradeState,
    Stage,
    is_behind,
    newest_versions,
    order_reason,
    ovn_path,
    reboot_impact,
    rollback_note,
    stage_of,
    unsupported_upgrade,
    upgrade_blockers,
    upgrade_impact,
    upgrade_order,
)

READY_S = 4.0
READ_S = 10.0
WRITE_S = 30.0
RECENT_S = 3600
"""A request this long after a host's upgrade has finished starts a new upgrade."""


class Upgrades:
    """Reports on and advances the rolling upgrade from one central host."""

    def __init__(self, service: ControllerService, layout: Layout) -> None:
        self._service = service
        self._store = service.store
        self._layout = layout
        self._gateways = GatewayOperations(service)

    async def view(self) -> dict[str, Any]:
        """Return the hosts in upgrade order with their impact and blockers, and the databases' schema versions."""
        await self._store.ready(READY_S)
        hosts, current = upgrade_order(await self._hosts()), self._current()
        versions = newest_versions(hosts)
        behind = [one for one in hosts if is_behind(one, versions)]
        blocked = await asyncio.gather(*(self._blockers(one, hosts) for one in hosts))
        clients = (self._service.nb.client, self._service.sb.client, self._store.client)
        now = next((one for one in hosts if current is not None and one.host.name == current.host), None)
        return {
            "cluster": self._service.cluster.name,
            "hosts": [
                {
                    "host": one.host.name,
                    "roles": sorted(role.value for role in one.host.roles),
                    "versions": {package: one.facts.versions.get(package) for package in versions},
                    "behind": one in behind,
                    "why": order_reason(one),
                    "costs": list(upgrade_impact(one)),
                    "blocked": why,
                }
                for one, why in zip(hosts, blocked, strict=True)
            ],
            "schemas": {
                database.short: client.schema.version if client.connected else None
                for database, client in zip(Database, clients, strict=True)
            },
            "next": next((one.host.name for one in behind), None),
            "under_way": {"host": current.host, "stage": stage_of(current, now).value} if current and now else None,
            "way_back": rollback_note(),
            "ovn_path": ovn_path(hosts),
        }

    async def advance(self, name: str, *, again: bool, dry_run: bool, force: bool = False) -> dict[str, Any]:
        """Prepare a host for its upgrade and reboot, or return its current stage. Raises Refused with all blockers."""
        refuse_paused(self._service)
        await self._store.ready(READY_S)
        hosts = await self._hosts()
        one = next((each for each in hosts if each.host.name == name), None)
        if one is None:
            raise unknown_host(name, (each.host.name for each in hosts))
        current = self._current()
        stage = stage_of(current, one) if current is not None and self._concerns(current, one) else None
        if again and stage is Stage.DONE:
            stage = None
        if stage in (Stage.AWAY, Stage.RETURNING, Stage.DONE):
            return self._stage_json(one, stage, dry_run=dry_run)
        any_release = force or stage is not None  # an upgrade that has started is not refused halfway
        if stage is not Stage.HALF and (reasons := await self._blockers(one, hosts, any_release=any_release)):
            raise Refused(
                f"{name} cannot be upgraded now",
                code="upgrade_blocked",
                subject=name,
                problems=[Problem(message=reason) for reason in reasons],
                hint="nothing was changed; `ovenbird upgrade plan` shows the blockers of all hosts",
            )
        if not dry_run:
            await self._make_ready(one)
        return self._stage_json(one, stage or Stage.READY, dry_run=dry_run)

    async def abort(self, name: str) -> dict[str, Any]:
        """Abort a host's upgrade and return the host to service as it is."""
        refuse_paused(self._service)
        await self._store.ready(READY_S)
        current = self._current()
        if current is None or current.ended_s or current.host != name:
            return {"host": name, "called_off": False}
        if not current.was_drained and name in self._store.state.drained:
            await self._gateways.undrain(name)
        await self._store.write(lambda: drop_mark(self._store.state, MARK, f"aborted the upgrade of {name}"))
        return {"host": name, "called_off": True}

    async def _make_ready(self, one: HostUpgradeState) -> None:
        name = one.host.name
        state = self._store.state
        mark = Upgrading(host=name, boot_id=one.boot_id, since_s=int(time.time()), was_drained=name in state.drained)
        await self._store.write(lambda: self._begin(mark))
        if self._is_gateway(one.host):
            await self._gateways.drain(
                name, force=not one.active_routers
            )  # even the last gateway, if it has no routers
            await wait_until_drained(self._gateways, name)
        if one.leads:
            await run_maintenance(self._service, self._layout, name, (), restarts=False, dry_run=False)

    def _begin(self, mark: Upgrading) -> Proposal[None]:
        """Propose to record the start of a host's upgrade. Raises Refused if another host's upgrade started first."""
        record, current = self._store.state.cluster, self._current()
        if record is None or record.marks is None:
            message = "the schema of this cluster's Ovenbird database is too old to store an upgrade"
            raise Refused(message, code="older_database", hint="upgrade Ovenbird on all central hosts first")
        if current is not None and not current.ended_s:
            if current.host == mark.host:
                return Proposal(None, None)
            raise Refused(f"{current.host} is being upgraded", code="upgrade_blocked", subject=current.host)
        return put_mark(self._store.state, MARK, mark.to_text(), f"started the upgrade of {mark.host}")

    def _current(self) -> Upgrading | None:
        record = self._store.state.cluster
        current = read_upgrading(record.marks) if record is not None else None
        return current if current is not None and self._service.cluster.host(current.host) is not None else None

    def _concerns(self, current: Upgrading, one: HostUpgradeState) -> bool:
        """Whether the recorded upgrade is the one that the request refers to."""
        if current.host != one.host.name:
            return False
        is_recent = time.time() - current.ended_s < RECENT_S
        return not current.ended_s or (is_recent and one.facts.packages.are_settled)

    def _stage_json(self, one: HostUpgradeState, stage: Stage, *, dry_run: bool) -> dict[str, Any]:
        return {
            "host": one.host.name,
            "stage": stage.value,
            "routers": list(one.active_routers),
            "databases": list(one.leads),
            "interrupted": list(reboot_impact(one)),
            "dry_run": dry_run,
        }

    def _is_gateway(self, host: Host) -> bool:
        return host.name in self._service.gateways.names

    async def _blockers(
        self, one: HostUpgradeState, hosts: Sequence[HostUpgradeState], *, any_release: bool = False
    ) -> list[str]:
        """Return everything that blocks a host's upgrade."""
        found = list(upgrade_blockers(one, hosts, self._current()))
        found += () if any_release else unsupported_upgrade(one, hosts)
        is_active_backup = self._service.cluster.is_active_backup
        try:
            if one.host.is_central:
                await run_maintenance(
                    self._service, self._layout, one.host.name, (), restarts=not is_active_backup, dry_run=True
                )
        except OvenbirdError as error:
            found.append(error.message)
        try:
            if self._is_gateway(one.host):
                await self._gateways.drain(one.host.name, force=not one.active_routers, dry_run=True)
        except OvenbirdError as error:
            found.append(error.message)
        return found

    async def _hosts(self) -> list[HostUpgradeState]:
        state, age_s = self._store.state, self._service.realisation.heartbeat_age_s
        try:
            active = {router.name: router.active for router in (await self._gateways.view()).routers}
        except OvenbirdError:
            active = {}  # NB is unreadable, which blocks the upgrade of every gateway
        running = self._service.running.now()
        ages = {host.name: age_s(host.name) for host in self._service.cluster.hosts}
        return [
            HostUpgradeState(
                host=host,
                facts=node.facts,
                boot_id=node.boot_id,
                is_reporting=(host_age_s := ages[host.name]) is not None and host_age_s <= AGENT_TIMEOUT_S,
                is_active_controller=state.cluster is not None and state.cluster.holder == host.name,
                active_routers=tuple(sorted(router for router, gateway in active.items() if gateway == host.name)),
                workloads=tuple(each.port for each in running.on(host.name)),
                foreign_routers=tuple(sorted({each.router for each in running.gateway_ports_on(host.name)})),
                is_listed=not (running.unreadable and host.is_chassis),
            )
            for host in self._service.cluster.hosts
            for node in (state.nodes.get(host.name, NodeRecord(name=host.name)),)
        ]


def upgrade_calls(service: ControllerService, layout: Layout) -> list[Call]:
    """Return the upgrade endpoints."""
    upgrades = Upgrades(service, layout)

    async def view(_: Request) -> Any:
        """Return the hosts' versions, the next host to upgrade, and any blockers."""
        return await upgrades.view()

    async def advance(request: Request, body: UpgradeHost) -> Any:
        """Prepare a host for its upgrade by moving routers and leadership away, or return its current stage."""
        return await upgrades.advance(body.host, again=body.again, dry_run=body.dry_run, force=body.force)

    async def abort(request: Request) -> Any:
        """Abort a host's upgrade and return the host to service."""
        return await upgrades.abort(request.path_params["name"])

    return [
        Call("/v1/upgrade", view, Permission.READ, timeout_s=READ_S),
        Call("/v1/upgrade/hosts", advance, Permission.OPERATE, timeout_s=None, method="POST"),
        Call("/v1/upgrade/hosts/{name}", abort, Permission.OPERATE, timeout_s=WRITE_S, method="DELETE"),
    ]
