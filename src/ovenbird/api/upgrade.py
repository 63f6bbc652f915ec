"""Hosts that get newer packages one after the other: how it stands, and what is done before and after one reboots.

What a host carries and leads goes to others first. Then its administrator upgrades the packages and reboots it; the
acting controller puts it back in service (`ovenbird.controller.reconcile.upgrade`). Whoever asks again goes on
from wherever that is.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from typing import Any

from starlette.requests import Request

from ovenbird.api import bodies
from ovenbird.api.boundary import field, json_body
from ovenbird.api.calls import Call, Permission
from ovenbird.api.hosts.leaving import wait_until_drained
from ovenbird.api.hosts.maintenance import AGENT_TIMEOUT_S, run_maintenance
from ovenbird.api.hosts.unknown import unknown_host
from ovenbird.api.pausing import refuse_paused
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
"""Who asks for a host so long after its upgrade wants the next one."""


class Upgrades:
    """The upgrade of hosts as one central host sees it, and goes on with it."""

    def __init__(self, service: ControllerService, layout: Layout) -> None:
        self._service = service
        self._store = service.store
        self._layout = layout
        self._gateways = GatewayOperations(service)

    async def view(self) -> dict[str, Any]:
        """Return the hosts in the order of their upgrades, with reasons, and what the databases wait for."""
        await self._store.ready(READY_S)
        hosts, there = upgrade_order(await self._hosts()), self._current()
        versions = newest_versions(hosts)
        behind = [one for one in hosts if is_behind(one, versions)]
        blocked = await asyncio.gather(*(self._blockers(one, hosts) for one in hosts))
        clients = (self._service.nb.client, self._service.sb.client, self._store.client)
        now = next((one for one in hosts if there is not None and one.host.name == there.host), None)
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
            "under_way": {"host": there.host, "stage": stage_of(there, now).value} if there and now else None,
            "way_back": rollback_note(),
            "ovn_path": ovn_path(hosts),
        }

    async def advance(self, name: str, *, again: bool, dry_run: bool, force: bool = False) -> dict[str, Any]:
        """Make a host ready for its packages and a reboot, or tell how far it is. Raises Refused with all reasons."""
        refuse_paused(self._service)
        await self._store.ready(READY_S)
        hosts = await self._hosts()
        one = next((each for each in hosts if each.host.name == name), None)
        if one is None:
            raise unknown_host(name, (each.host.name for each in hosts))
        there = self._current()
        stage = stage_of(there, one) if there is not None and self._concerns(there, one) else None
        if again and stage is Stage.DONE:
            stage = None
        if stage in (Stage.AWAY, Stage.RETURNING, Stage.DONE):
            return self._stage_json(one, stage, dry_run=dry_run)
        any_release = force or stage is not None  # an upgrade that has begun is not refused halfway
        if stage is not Stage.HALF and (reasons := await self._blockers(one, hosts, any_release=any_release)):
            raise Refused(
                f"{name} cannot be upgraded now",
                code="upgrade_blocked",
                subject=name,
                problems=[Problem(message=reason) for reason in reasons],
                hint="`ovenbird upgrade plan` shows all hosts; nothing was changed",
            )
        if not dry_run:
            await self._make_ready(one)
        return self._stage_json(one, stage or Stage.READY, dry_run=dry_run)

    async def abort(self, name: str) -> dict[str, Any]:
        """Put a host back in service as it is."""
        refuse_paused(self._service)
        await self._store.ready(READY_S)
        there = self._current()
        if there is None or there.ended_s or there.host != name:
            return {"host": name, "called_off": False}
        if not there.was_drained and name in self._store.state.drained:
            await self._gateways.undrain(name)
        await self._store.write(lambda: drop_mark(self._store.state, MARK, f"called the upgrade of {name} off"))
        return {"host": name, "called_off": True}

    async def _make_ready(self, one: HostUpgradeState) -> None:
        name = one.host.name
        state = self._store.state
        mark = Upgrading(host=name, boot_id=one.boot_id, since_s=int(time.time()), was_drained=name in state.drained)
        await self._store.write(lambda: self._begin(mark))
        if self._is_gateway(one.host):
            await self._gateways.drain(name, force=not one.active_routers)  # the last one may go if nobody needs it
            await wait_until_drained(self._gateways, name)
        if one.leads:
            await run_maintenance(self._service, self._layout, name, (), restarts=False, dry_run=False)

    def _begin(self, mark: Upgrading) -> Proposal[None]:
        """Propose that a host is the one that is upgraded; another one may have been faster."""
        record, there = self._store.state.cluster, self._current()
        if record is None or record.marks is None:
            message = "this cluster's Ovenbird database is of an older version, and has no place for it"
            raise Refused(message, code="older_database", hint="upgrade Ovenbird on all central hosts first")
        if there is not None and not there.ended_s:
            if there.host == mark.host:
                return Proposal(None, None)
            raise Refused(f"{there.host} is being upgraded", code="upgrade_blocked", subject=there.host)
        return put_mark(self._store.state, MARK, mark.to_text(), f"began to upgrade {mark.host}")

    def _current(self) -> Upgrading | None:
        record = self._store.state.cluster
        there = read_upgrading(record.marks) if record is not None else None
        return there if there is not None and self._service.cluster.host(there.host) is not None else None

    def _concerns(self, there: Upgrading, one: HostUpgradeState) -> bool:
        """Whether that upgrade is the one that is asked for."""
        if there.host != one.host.name:
            return False
        is_recent = time.time() - there.ended_s < RECENT_S
        return not there.ended_s or (is_recent and one.facts.packages.are_settled)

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
        """Return all that is in the way of a host's upgrade."""
        found = list(upgrade_blockers(one, hosts, self._current()))
        found += () if any_release else unsupported_upgrade(one, hosts)
        has_backups = self._service.cluster.is_active_backup
        try:
            if one.host.is_central:
                await run_maintenance(
                    self._service, self._layout, one.host.name, (), restarts=not has_backups, dry_run=True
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
            carriers = {router.name: router.active for router in (await self._gateways.view()).routers}
        except OvenbirdError:
            carriers = {}  # NB cannot be read, which then is in the way of every gateway
        running = self._service.running.now()
        silent = {host.name: age_s(host.name) for host in self._service.cluster.hosts}
        return [
            HostUpgradeState(
                host=host,
                facts=node.facts,
                boot_id=node.boot_id,
                is_reporting=(silent_s := silent[host.name]) is not None and silent_s <= AGENT_TIMEOUT_S,
                is_active_controller=state.cluster is not None and state.cluster.holder == host.name,
                active_routers=tuple(sorted(router for router, carrier in carriers.items() if carrier == host.name)),
                workloads=tuple(each.port for each in running.on(host.name)),
                foreign_routers=tuple(sorted({each.router for each in running.gateway_ports_on(host.name)})),
                is_listed=not (running.unreadable and host.is_chassis),
            )
            for host in self._service.cluster.hosts
            for node in (state.nodes.get(host.name, NodeRecord(name=host.name)),)
        ]


def upgrade_calls(service: ControllerService, layout: Layout) -> list[Call]:
    """Return the calls."""
    upgrades = Upgrades(service, layout)

    async def view(_: Request) -> Any:
        """Tell which versions the hosts run, which host is to be upgraded next, and what is in the way."""
        return await upgrades.view()

    async def go_on(request: Request) -> Any:
        """Have a host carry and lead nothing, so that its packages can be upgraded; or tell how far that is."""
        body = await json_body(request)
        options = {name: field(body, name, bool, default=False) for name in ("again", "dry_run", "force")}
        return await upgrades.advance(field(body, "host", str), **options)

    async def call_off(request: Request) -> Any:
        """Put a host back in service that was to be upgraded."""
        return await upgrades.abort(request.path_params["name"])

    return [
        Call("/v1/upgrade", view, Permission.READ, timeout_s=READ_S),
        Call("/v1/upgrade/hosts", go_on, Permission.OPERATE, timeout_s=None, method="POST", takes=bodies.UpgradeHost),
        Call("/v1/upgrade/hosts/{name}", call_off, Permission.OPERATE, timeout_s=WRITE_S, method="DELETE"),
    ]
