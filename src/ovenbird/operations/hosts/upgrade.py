"""The upgrade of one host: drain it, wait for the operator to upgrade and reboot it, and return it to service.

The boot ID and the previous drain state are in a mark of their own (`model.records.upgrade`), which central hosts that
have not been upgraded yet read too.
"""

import asyncio
import time
from collections.abc import Sequence
from dataclasses import replace

from ovenbird.controller.events import HOST_UPGRADED
from ovenbird.controller.gateways.operations import GatewayOperations
from ovenbird.controller.store.marks import drop_mark, put_mark
from ovenbird.controller.store.migration import unconverted_routers
from ovenbird.controller.store.records import NodeRecord
from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError, Problem, Refused
from ovenbird.model.records.marks import UPGRADE_MARK
from ovenbird.model.records.operations import Activity, Kind, Operation, State
from ovenbird.model.records.upgrade import Upgrading, read_upgrading
from ovenbird.model.replies import UpgradePlan, UpgradeStage
from ovenbird.operations.databases.maintenance import cancel_maintenance, check_maintenance, maintenance_step
from ovenbird.operations.records import unknown_host
from ovenbird.operations.runner import Procedure
from ovenbird.plan.capabilities import untested_releases
from ovenbird.plan.operations.conflicts import conflict_error, conflicting
from ovenbird.plan.operations.progress import Advanced, Failed, Finished, Step, Waiting
from ovenbird.plan.operations.upgrade import (
    OVN,
    OVS,
    HostUpgradeState,
    Stage,
    coming_release,
    is_behind,
    is_operational,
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
from ovenbird.plan.operations.vlan_tags import endangered_tags

READY_S = 4.0
RECENT_S = 3600
"""A request this long after a host's upgrade has finished starts a new upgrade."""
_BLOCKED = "upgrade_blocked"
_WAITING = {
    Stage.READY: "waiting for an operator to upgrade the packages of {host} and reboot it",
    Stage.HALF: "waiting for an operator to complete the package upgrade on {host} and reboot it",
    Stage.REBOOT: "waiting for an operator to reboot {host}",
    Stage.AWAY: "waiting for {host}, which is upgrading its packages or rebooting",
    Stage.RETURNING: "waiting for all daemons on {host} to be healthy",
}


def is_prepared(operation: Operation) -> bool:
    """Whether the host of an upgrade may be rebooted."""
    return "stage" in operation.result


class HostUpgrade(Procedure):
    """Reports on the rolling upgrade, and runs the upgrade of one host."""

    async def view(self) -> UpgradePlan:
        """Return the hosts in upgrade order with their impact and blockers, and the databases' schema versions."""
        service = self.service
        await service.store.ready(READY_S)
        hosts, current = upgrade_order(await self._hosts()), self._mark()
        versions = newest_versions(hosts)
        behind = [one for one in hosts if is_behind(one, versions)]
        blocked = await asyncio.gather(*(self._blockers(one, hosts) for one in hosts))
        clients = (service.nb.client, service.sb.client, service.store.client)
        now = next((one for one in hosts if current is not None and one.host.name == current.host), None)
        return {
            "cluster": service.cluster.name,
            "hosts": [
                {
                    "host": one.host.name,
                    "roles": sorted(role.value for role in one.host.roles),
                    "versions": {package: one.facts.versions.get(package) for package in versions},
                    "behind": one in behind,
                    "why": order_reason(one),
                    "costs": list(upgrade_impact(one)),
                    "blocked": [problem.message for problem in problems],
                }
                for one, problems in zip(hosts, blocked, strict=True)
            ],
            "schemas": {
                database.short: client.schema.version if client.connected else None
                for database, client in zip(Database, clients, strict=True)
            },
            "next": next((one.host.name for one in behind), None),
            "under_way": {"host": current.host, "stage": stage_of(current, now).value} if current and now else None,
            "warnings": list(untested_releases(versions[OVN], versions[OVS])),
            "rerouted": sorted(each.name for each in unconverted_routers(self.service.store.inventory)),
            "way_back": rollback_note(),
            "ovn_path": ovn_path(hosts),
        }

    async def request(self, name: str, *, again: bool, dry_run: bool, force: bool) -> Operation | UpgradeStage:
        """Start to prepare a host, or return its current stage. Raises Refused with all blockers."""
        await self.service.store.ready(READY_S)
        checked, hosts = self.records.hosts(), await self._hosts()
        one = next((each for each in hosts if each.host.name == name), None)
        if one is None:
            raise unknown_host(name, (each.host.name for each in hosts))
        for each in self.records.all():
            if each.state is State.ABORTING and each.is_same_request(_request(name)):
                raise conflict_error(each, code=_BLOCKED)
        stage = self._stage(one)
        stage = None if again and stage is Stage.DONE else stage
        if stage in (Stage.AWAY, Stage.RETURNING, Stage.DONE):
            return _stage_json(one, stage, dry_run=dry_run)
        any_release = force or stage is not None  # an upgrade that has started is not refused halfway
        if stage is not Stage.HALF and (problems := await self._blockers(one, hosts, any_release=any_release)):
            hint = "nothing was changed; `ovenbird upgrade plan` shows the blockers of all hosts"
            raise Refused(f"{name} cannot be upgraded now", code=_BLOCKED, subject=name, problems=problems, hint=hint)
        if dry_run:
            return _stage_json(one, stage or Stage.READY, dry_run=True)
        operation = await self.records.start(
            _request(name), checked=checked, is_adopted=stage is not None, code=_BLOCKED
        )
        # Leadership may have returned to the host since it was prepared.
        return await self.records.update(operation.id, _prepare_again) if is_prepared(operation) else operation

    async def open_for(self, name: str) -> Operation | None:
        """Return the open upgrade of a host."""
        await self.service.store.ready(READY_S)
        found = (each for each in self.records.all() if each.is_open and each.is_same_request(_request(name)))
        return next(found, None)

    async def step(self, operation: Operation) -> Step:
        """Prepare the host, then wait until it has rebooted."""
        one = next((each for each in await self._hosts() if each.host.name == operation.host), None)
        if one is None:
            raise unknown_host(operation.host, ())
        mark = self._mark()
        if "round" not in operation.checkpoint:
            return await self._begin(operation, one, mark)
        if mark is None or mark.host != operation.host:
            raise Refused(f"the {operation.title} was aborted", code="aborted")
        if is_prepared(operation) or mark.ended_s or one.boot_id != mark.boot_id:
            return await self._await_return(one, mark)
        try:
            step = await self._prepare(operation, one, mark)
        except Refused as error:
            step = Failed(error.to_json())
        if isinstance(step, Failed):
            stage = stage_of(mark, one)
            if operation.checkpoint["round"] > 1 or stage is not Stage.READY:
                # Its packages may be half upgraded, so it must stay out of service.
                result = {**operation.checkpoint["moved"], "stage": stage.value}
                return Advanced(f"could not prepare {operation.host}: {step.error.get('message')}", result=result)
            await self.abort_step(operation)
        return step

    async def abort_step(self, operation: Operation) -> Step:
        """Return the host to service as it is."""
        store, mark = self.service.store, self._mark()
        await cancel_maintenance(self.service, operation)
        if mark is not None and mark.host == operation.host and not mark.ended_s:
            await self._undrain(mark)
            await store.write(lambda: drop_mark(store.state, UPGRADE_MARK, f"returned {mark.host} to service"))
        return Finished(f"{operation.host} is back in service")

    async def _begin(self, operation: Operation, one: HostUpgradeState, mark: Upgrading | None) -> Step:
        store, name = self.service.store, operation.host
        if mark is None or mark.host != name or mark.ended_s:
            was_drained = name in store.state.drained
            mark = Upgrading(host=name, boot_id=one.boot_id, since_s=int(time.time()), was_drained=was_drained)
        text = replace(mark, operation=operation.id).to_text()
        await store.write(lambda: put_mark(store.state, UPGRADE_MARK, text, f"took {name} out of service"))
        return Advanced("", {"round": 1, "moved": _stage_json(one, Stage.READY, dry_run=False)})

    async def _prepare(self, operation: Operation, one: HostUpgradeState, mark: Upgrading) -> Step:
        """Move the host's routers and its database leadership to other hosts."""
        name = operation.host
        if name in self.service.gateways.names:
            # Even the last gateway may be drained if it has no routers.
            await GatewayOperations(self.service).drain(name, force=not one.active_routers)
            if any(router.active == name for router in (await GatewayOperations(self.service).view()).routers):
                return Waiting(f"moving the routers away from {name}")
        if one.host.is_central and len(self.service.cluster.centrals) > 1:
            key = f"{operation.id}-{operation.checkpoint['round']}"
            step = await maintenance_step(self.service, self.layout, key, name, restarts=False)
            if not isinstance(step, Finished):
                return step
        result = {**operation.checkpoint["moved"], "stage": stage_of(mark, one).value}
        return Advanced(f"{name} is out of service", result=result)

    async def _await_return(self, one: HostUpgradeState, mark: Upgrading) -> Step:
        store, name = self.service.store, mark.host
        if not mark.ended_s:
            if not one.is_reporting or one.boot_id == mark.boot_id or not is_operational(one.facts):
                stage = stage_of(mark, one)
                return Waiting(_WAITING[stage].format(host=name), needs_operator=stage is not Stage.RETURNING)
            if store.paused:
                return Waiting("waiting for the pause to end", needs_operator=True)
            if self.service.upgrade.behind() and not any(self.service.upgrade.blockers()):
                return Waiting("converting the databases")  # routers cannot move back without ovn-northd
            await self._undrain(mark)
            ended = replace(mark, ended_s=int(time.time())).to_text()
            await store.write(lambda: put_mark(store.state, UPGRADE_MARK, ended, f"{name} is back in service"))
            self.service.events.emit(HOST_UPGRADED, host=name)
        return Finished(f"{name} is back in service", _stage_json(one, Stage.DONE, dry_run=False))

    async def _undrain(self, mark: Upgrading) -> None:
        if not mark.was_drained and mark.host in self.service.store.state.drained:
            await GatewayOperations(self.service).undrain(mark.host)

    def _mark(self) -> Upgrading | None:
        """Return the current or most recent host upgrade, unless its host is gone or it was ended by force."""
        mark = read_upgrading(self.service.store.state.marks)
        if mark is None or self.service.cluster.host(mark.host) is None:
            return None
        is_open = any(each.is_open and each.id == mark.operation for each in self.records.all())
        return mark if mark.ended_s or is_open or not mark.operation else None

    def _stage(self, one: HostUpgradeState) -> Stage | None:
        """Return the stage of a host's upgrade, or None if a request would start a new one."""
        mark = self._mark()
        if mark is None or mark.host != one.host.name:
            return None
        is_recent = abs(time.time() - mark.ended_s) < RECENT_S
        return stage_of(mark, one) if not mark.ended_s or (is_recent and one.facts.packages.are_settled) else None

    async def _blockers(
        self, one: HostUpgradeState, hosts: Sequence[HostUpgradeState], *, any_release: bool = False
    ) -> list[Problem]:
        """Return everything that blocks a host's upgrade."""
        service, name = self.service, one.host.name
        others = (each for each in self.records.all() if not each.is_same_request(_request(name)))
        running = conflicting(Activity.UPGRADE, name, others)
        errors: list[OvenbirdError] = [conflict_error(running)] if running is not None else []
        try:
            if one.host.is_central:
                await check_maintenance(service, self.layout, name, restarts=not service.cluster.is_active_backup)
        except OvenbirdError as error:
            errors.append(error)
        try:
            if name in service.gateways.names:
                await GatewayOperations(service).drain(name, force=not one.active_routers, dry_run=True)
        except OvenbirdError as error:
            errors.append(error)
        reasons = [*upgrade_blockers(one, hosts), *(() if any_release else unsupported_upgrade(one, hosts))]
        ports = () if any_release else service.nb.index.rows("Logical_Switch_Port").values()
        centrals = [each.facts.versions.get(OVN, "") for each in hosts if each.host.is_central]
        return [
            *endangered_tags(ports, centrals, coming_release(hosts)),
            *(Problem(message=error.message, hint=error.hint) for error in errors),
            *(Problem(message=reason) for reason in reasons),
        ]

    async def _hosts(self) -> list[HostUpgradeState]:
        service, state = self.service, self.service.store.state
        try:
            active = {router.name: router.active for router in (await GatewayOperations(service).view()).routers}
        except OvenbirdError:
            active = {}  # NB is unreadable, which blocks the upgrade of every gateway
        running, pairs = service.running.now(), GatewayOperations(service).bfd_pairs()
        return [
            HostUpgradeState(
                host=host,
                facts=node.facts,
                boot_id=node.boot_id,
                is_reporting=self.records.is_reporting(host.name),
                is_active_controller=state.cluster is not None and state.cluster.holder == host.name,
                active_routers=tuple(sorted(router for router, gateway in active.items() if gateway == host.name)),
                workloads=tuple(each.port for each in running.on(host.name)),
                foreign_routers=running.unmanaged_routers_on(host.name),
                external_ports=running.external_ports_needing(host.name),
                paired_routers=tuple(name for name, pair in pairs.items() if host.name in pair),
                is_listed=not (running.unreadable and host.is_chassis),
            )
            for host in service.cluster.hosts
            for node in (state.nodes.get(host.name, NodeRecord(name=host.name)),)
        ]


def _request(host: str) -> Operation:
    return Operation(kind=Kind.UPGRADE, activity=Activity.UPGRADE, host=host)


def _prepare_again(operation: Operation) -> Operation:
    if not operation.is_open or not is_prepared(operation):
        return operation
    moved = {**operation.result, "routers": [], "databases": []}
    checkpoint = {**operation.checkpoint, "round": operation.checkpoint["round"] + 1, "moved": moved}
    return replace(operation, checkpoint=checkpoint, result={}, waiting="")


def _stage_json(one: HostUpgradeState, stage: Stage, *, dry_run: bool) -> UpgradeStage:
    return {
        "host": one.host.name,
        "stage": stage.value,
        "routers": list(one.active_routers),
        "databases": list(one.leads),
        "interrupted": list(reboot_impact(one)),
        "dry_run": dry_run,
    }
