"""`ovenbird db convert`: converts the databases between Raft and active-backup (`plan.operations.conversion`)."""

import asyncio
import time
from dataclasses import replace

from ovenbird.central.backups.backups import Backups
from ovenbird.central.databases.probes import first_unsettled_member, probe_members
from ovenbird.controller.store.marks import put_mark
from ovenbird.install.system_setup import install, missing
from ovenbird.model.cluster import Access, Cluster
from ovenbird.model.errors import OvenbirdError, Problem, Refused, UserError
from ovenbird.model.manifests.cluster_file import parse_cluster, render_cluster
from ovenbird.model.manifests.declared_cluster import objects_from_cluster
from ovenbird.model.manifests.documents import Document
from ovenbird.model.records.operations import Activity, Kind, Operation, State
from ovenbird.model.replies import Progress
from ovenbird.operations.cluster_wide import (
    COMMITTED,
    RESTARTING,
    TO_DECLARED_HOSTS,
    ClusterWideProcedure,
    announcement,
    has_begun,
    not_started,
)
from ovenbird.operations.databases.active_backup import active_hosts, with_replicas
from ovenbird.operations.declared_hosts import declared_cluster
from ovenbird.operations.records import READY_S
from ovenbird.pacemaker.host import PACKAGES, is_externally_managed
from ovenbird.pacemaker.shared import new_shared, read_shared, write_shared
from ovenbird.pacemaker.status import own_addresses, query_pacemaker
from ovenbird.plan.operations.conversion import (
    RAFT,
    TO_RESTORE,
    Change,
    Conversion,
    Convert,
    RemoveCentralRole,
    RestoreCentralRole,
    conversion_problems,
    next_step,
    with_central_role,
    with_model,
)
from ovenbird.plan.operations.progress import Advanced, Failed, Finished, Requirements, Step, Waiting
from ovenbird.plan.operations.rbac import access_mark
from ovenbird.plan.pacemaker.site import prefix_length
from ovenbird.plan.status.observation import MemberState
from ovenbird.process.atomic_file import write_atomically


class ConvertDatabases(ClusterWideProcedure):
    """Converts the databases. The executor is the host that keeps them throughout."""

    kind = Kind.CONVERT

    async def request(self, to: str, address: str, accepted_risk: str, *, dry_run: bool) -> Operation | Progress:
        """Start or join a conversion, or reverse the one in progress."""
        service = self.service
        await service.store.ready(READY_S)
        if not service.cluster.declared:
            raise _cluster_file_error(service.cluster)
        cluster, checked, running = declared_cluster(service), self.records.hosts(), self.open_operation()
        if running is not None and running.state is State.ABORTING:
            self.records.check_conflicts(Activity.CONVERT)
        hosts = _conversion(running).hosts if running else tuple(host.name for host in cluster.centrals)
        wanted = Conversion(to=to, at=service.node, hosts=hosts, address=address, accepted_risk=accepted_risk)
        if running is not None and running.is_same_request(_request(wanted)):
            return not_started(f"the conversion to {to} is in progress: operation {running.id}") if dry_run else running
        if running is not None:
            self._check_reversal(running, wanted)
        elif cluster.databases == to:
            there = f", at {cluster.address}" if cluster.address else ""
            return not_started(f"the databases are already {to}{there}", is_over=True)
        else:
            self.records.check_conflicts(Activity.CONVERT)
        await self._preflight(cluster, wanted, is_reversal=running is not None)
        if dry_run:
            return not_started(f"the databases on {', '.join(hosts)} would be converted to {to}")
        if running is not None:
            return await self._reverse(running, wanted)
        return await self.records.start(_request(wanted), checked=checked)

    def _check_reversal(self, running: Operation, wanted: Conversion) -> None:
        change, at = _conversion(running), running.executor
        if change.to == wanted.to:
            hint = f"use --address {change.address}, or convert back first with `ovenbird db convert {RAFT}`"
            message = f"a conversion with the virtual IP {change.address} is in progress"
            raise Refused(message, code="busy", subject=at, hint=hint)
        if at != self.service.node:
            hint = f"to reverse it, run the same command on {at}"
            raise Refused(f"a conversion to {change.to} is in progress on {at}", code="busy", subject=at, hint=hint)

    async def _reverse(self, running: Operation, wanted: Conversion) -> Operation:
        """Change the target of the running operation, so that there is no moment without a record."""
        text, request = f"reversed the conversion: the target is now {wanted.to}", _request(wanted)

        def change(now: Operation) -> Operation:
            if now.state is not State.RUNNING:
                raise Refused("the conversion has just ended", code="busy", hint="run the same command again")
            checkpoint = {**now.checkpoint, **request.checkpoint}
            return replace(now, arguments=request.arguments, checkpoint=checkpoint, steps=(*now.steps, text))

        return await self.records.update(running.id, change, f"{text} (operation {running.id})")

    async def _preflight(self, cluster: Cluster, wanted: Conversion, *, is_reversal: bool) -> None:
        target = wanted.target(cluster)
        hosts = [host.name for host in target.centrals]
        needs = Requirements(reporting=hosts, same_version=True, current_schemas=True, unpaused=True)
        problems = [*conversion_problems(cluster, wanted), *await _address_problems(target)]
        if len(hosts) > 1 and not is_reversal and is_externally_managed():
            # Its nodes keep running the resource agent, which would demote the converted servers.
            message = "Pacemaker on this host is externally managed, so the other central hosts cannot leave it"
            hint = "create a new cluster with `ovenbird init`, and restore a backup"
            problems.append(Problem(message=message, hint=hint))
        self.records.require(needs, problems)
        parse_cluster(render_cluster(target))
        if cluster.is_active_backup and (active := await active_hosts(self.service)) != {self.service.node}:
            there = ", ".join(sorted(active)) or "no host"
            hint = f"run the same command on {there}"
            raise Refused(f"the databases are active on {there}", code="not_active", subject=cluster.name, hint=hint)
        if not is_reversal and (why := await self._unsettled(cluster, None)):
            raise Refused(f"the databases are not healthy: {why}", code="not_ready", subject=cluster.name)

    async def advance(self, operation: Operation) -> Step:
        """Run the next step. After an abort, the target is the current model, so hosts only get their role back."""
        cluster, change = declared_cluster(self.service), _conversion(operation)
        if cluster != self.service.cluster:
            return RESTARTING
        if operation.state is State.ABORTING:
            change = replace(change, to=cluster.databases)
            if not has_begun(operation):
                return Finished("nothing was changed", {TO_RESTORE: []})
        elif change.to not in (RAFT, cluster.databases) and not operation.checkpoint.get("installed"):
            return await _install_pacemaker(operation)
        step = next_step(cluster, change, await self._unsettled(cluster, change))
        if isinstance(step, Waiting | Failed):
            return step
        if not isinstance(step, Finished):
            return await self._apply(operation, step, cluster, change)
        text = step.text if operation.state is State.ABORTING else f"{step.text}; {await self._counts(change)}"
        is_reversed = self.records.get(operation.id).arguments != operation.arguments
        return Waiting("") if is_reversed else Finished(text, {TO_RESTORE: []})

    async def _apply(self, operation: Operation, step: Change, cluster: Cluster, change: Conversion) -> Step:
        match step:
            case RemoveCentralRole(hosts):
                text = f"{', '.join(hosts)}: removing the databases temporarily, until only {change.at} has them"
                changed = with_central_role(cluster, hosts, is_central=False)
            case Convert():
                text = f"{change.at}: converting the databases to {change.to}"
                changed = with_model(cluster, change.to, change.address, change.accepted_risk)
            case RestoreCentralRole(hosts):
                text, changed = f"{', '.join(hosts)}: adding the databases back", with_central_role(cluster, hosts)
        if (announced := announcement(operation, text, commits=isinstance(step, Convert))) is not None:
            return announced
        if step == Convert() and change.to != RAFT and not is_externally_managed() and read_shared() is None:
            write_shared(new_shared())
        if step == Convert() and self.service.cluster.access is Access.BY_ROLE:
            await self._carry_over_rbac(changed)
        before = objects_from_cluster(cluster)
        specs = {key: spec for key, spec in objects_from_cluster(changed).items() if spec != before[key]}
        await self.service.store.apply([Document(key.kind, key.name, spec) for key, spec in specs.items()])
        return RESTARTING

    async def _carry_over_rbac(self, converted: Cluster) -> None:
        """Let the other database mode begin with RBAC. The other hosts follow the mark."""
        store, stage = self.service.store, Access.BY_ROLE.value
        write_atomically(self.layout.access_file(is_active_backup=converted.is_active_backup), f"{stage}\n")
        await store.write(lambda: put_mark(store.state, access_mark(converted), stage, f"access: {stage}"))

    async def _counts(self, change: Conversion) -> str:
        """Back up the converted databases, and compare their row counts with those from before."""
        _, about = await Backups(self.service.cluster.name, self.service.node, self.layout).make()
        counts = ", ".join(f"{name} {count} ({change.had.get(name, 0)})" for name, count in about.rows.items())
        return f"objects, ports and bindings (previous counts in parentheses): {counts}"

    async def _unsettled(self, cluster: Cluster, change: Conversion | None) -> str:
        """Return why the databases do not match the desired state yet, or "" if they do."""
        if not cluster.is_active_backup:
            return await first_unsettled_member(cluster, self.service.node, self.layout)
        views = with_replicas(await probe_members(cluster), self.service.store.nodes(), self.layout, time.time())
        leaves = change is not None and change.to != cluster.databases  # the replicas are about to be removed anyway
        serving = (MemberState.LEADER, MemberState.FOLLOWER)
        away = [f"{view.name} on {one.host}" for view in views for one in view.members if one.state not in serving]
        if away := [one for one in away if change is None or not leaves or one.endswith(f" {change.at}")]:
            return f"{away[0]} is not ready"
        report = await query_pacemaker()
        if report is None:
            return "Pacemaker is not responding"
        if change is None or (is_externally_managed() and not leaves):  # hosts never leave such a Pacemaker
            return ""
        left = set(report.online) & set(change.hosts) - {one.name for one in cluster.centrals}
        return f"{min(left)} is still leaving Pacemaker" if left else ""

    def check_abort(self, operation: Operation) -> None:
        """Refuse once the files are being converted: finishing is then the quickest way back to redundancy."""
        if operation.checkpoint.get(COMMITTED):
            back = RAFT if _conversion(operation).to != RAFT else "active-backup --address ADDRESS"
            raise Refused(
                "the database conversion cannot be aborted: the database files have already been converted",
                code="too_late",
                subject=operation.id,
                evidence=operation.waiting,
                hint=f"to convert them back, run `ovenbird db convert {back}` on {operation.executor}",
            )

    def can_take_over(self, operation: Operation) -> bool:
        """Wait for an executor that is only down, because the databases need all their members."""
        is_untouched = operation.state is State.ABORTING and not has_begun(operation)
        return is_untouched or not self.is_central(operation.executor)


def _request(change: Conversion) -> Operation:
    return Operation(
        kind=Kind.CONVERT,
        activity=Activity.CONVERT,
        arguments={"databases": change.to, "address": change.address},
        checkpoint={"at": change.at, "hosts": list(change.hosts), "accepted_risk": change.accepted_risk},
        result={TO_RESTORE: list(change.hosts)},
    )


def _conversion(operation: Operation) -> Conversion:
    arguments, checkpoint = operation.arguments, operation.checkpoint
    return Conversion(
        to=arguments["databases"],
        address=arguments["address"],
        at=checkpoint["at"],
        hosts=tuple(checkpoint["hosts"]),
        accepted_risk=checkpoint["accepted_risk"],
        had=checkpoint.get("backup_rows", {}),
    )


async def _install_pacemaker(operation: Operation) -> Step:
    """Install the packages before anything is changed, so that a failure can simply end the operation."""
    lacking = await asyncio.to_thread(lambda: tuple(missing(PACKAGES)))
    try:
        if lacking:
            await asyncio.to_thread(install, lacking)
    except OvenbirdError as error:
        if has_begun(operation):
            raise
        return Failed(error.to_json())
    return Advanced(f"installed {', '.join(lacking)}" if lacking else "", {"installed": True})


async def _address_problems(target: Cluster) -> list[Problem]:
    """Return the problems with the requested virtual IP."""
    if not target.is_active_backup or not target.address or target.load_balancer:
        return []
    try:
        prefix_length(target.address, [host.address for host in target.centrals], await own_addresses())
    except UserError as error:
        return [Problem(message=error.message, hint=error.hint)]
    return []


def _cluster_file_error(cluster: Cluster) -> Refused:
    hint = "run `ovenbird cert encrypt` first, which turns the hosts into declared objects"
    return Refused(
        f"the hosts of {cluster.name} are configured in a cluster file",
        code="described_by_file",
        subject=cluster.name,
        hint=TO_DECLARED_HOSTS if cluster.tls or cluster.is_active_backup else hint,
    )
