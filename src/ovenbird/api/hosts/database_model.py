"""`ovenbird db convert`: converts the databases between Raft and active-backup, one step per request.

`plan.operations.conversion` derives each step from the current state. The API restarts during the conversion, so the
client must retry. Nothing is changed until the preflight checks have passed and a backup has been created and verified.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection, Iterator, Sequence
from dataclasses import asdict, dataclass, replace
from json import dumps
from typing import Any

from starlette.requests import Request

from ovenbird import __version__
from ovenbird.api.calls import Call, Permission
from ovenbird.api.schemas.conversion import ConvertDatabases
from ovenbird.central.backups import Backups
from ovenbird.central.member_probes import first_unsettled_member, probe_members
from ovenbird.controller.declared.maintenance_requests import drop_mark, put_mark
from ovenbird.controller.service import ControllerService
from ovenbird.install.system_setup import install, missing
from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.cluster_file import parse_cluster, render_cluster
from ovenbird.model.declared_cluster import objects_from_cluster
from ovenbird.model.documents import Document
from ovenbird.model.errors import Problem, Refused, UserError
from ovenbird.model.layout import Layout
from ovenbird.operations.declared_hosts import declared_cluster
from ovenbird.operations.replicas import active_hosts, with_replicas
from ovenbird.pacemaker.host import PACKAGES, is_externally_managed
from ovenbird.pacemaker.shared import new_shared, read_shared, write_shared
from ovenbird.pacemaker.status import own_addresses, query_pacemaker
from ovenbird.plan.health.assessment import HEARTBEAT_STALE_S
from ovenbird.plan.health.observation import MemberState
from ovenbird.plan.operations.conversion import (
    MARK,
    RAFT,
    Conversion,
    Convert,
    Done,
    RemoveCentralRole,
    RestoreCentralRole,
    Settle,
    Step,
    current_conversion,
    next_step,
    with_model,
)
from ovenbird.plan.pacemaker.site import prefix_length, site_of, site_problems

READY_S = 10.0


@dataclass(frozen=True, slots=True, kw_only=True)
class ConversionRequest:
    """The parameters of a conversion."""

    databases: str
    address: str
    accepted_risk: str


class DatabaseModel:
    """Runs the conversion steps on one central host."""

    def __init__(self, service: ControllerService, layout: Layout) -> None:
        self._service = service
        self._layout = layout

    async def step(self, wanted: ConversionRequest, *, dry_run: bool) -> dict[str, Any]:
        """Run the next step, and return what was done or what the conversion is waiting for."""
        service = self._service
        await service.store.ready(READY_S)
        if not service.cluster.declared:
            hint = "run `ovenbird cert encrypt` first, which turns the hosts into declared objects"
            message = f"the hosts of {service.cluster.name} are configured in a cluster file"
            raise Refused(message, code="described_by_file", subject=service.cluster.name, hint=hint)
        cluster, change = declared_cluster(service), self._change()
        if cluster != service.cluster:
            return _step_response(f"the agent on {service.node} is restarting", waits=True)
        if change is None and cluster.databases == wanted.databases:
            there = f", at {cluster.address}" if cluster.address else ""
            return {**_step_response(f"the databases are already {wanted.databases}{there}"), "is_over": True}
        if change is not None and change.at != service.node and self._is_reporting(change.at):
            message = f"a database conversion is in progress on {change.at}"
            raise Refused(message, code="busy", subject=change.at, hint=f"run the same command on {change.at}")
        if change is not None and change.to == wanted.databases and change.address != wanted.address:
            hint = f"use --address {change.address}, or convert back first with `ovenbird db convert {RAFT}`"
            raise Refused(
                f"a conversion with the virtual IP {change.address} is in progress",
                code="busy",
                subject=change.at,
                hint=hint,
            )
        if change is None or change.to != wanted.databases or change.at != service.node:
            return await self._begin(cluster, wanted, change, dry_run=dry_run)
        if dry_run:
            return _step_response(f"a conversion to {change.to} is in progress; run the same command to resume it")
        return await self._run_step(next_step(cluster, change, await self._unsettled(cluster, change)), cluster, change)

    async def _begin(
        self, cluster: Cluster, wanted: ConversionRequest, before: Conversion | None, *, dry_run: bool
    ) -> dict[str, Any]:
        """Run the preflight checks, create a backup and record the conversion."""
        hosts = before.hosts if before is not None else tuple(host.name for host in cluster.centrals)
        target = _target(cluster, wanted, hosts)
        problems = [*self._blockers(cluster, target, hosts), *await self._address_problems(target)]
        if problems:
            raise Refused(
                "preflight checks failed; nothing was changed",
                code="not_ready",
                subject=cluster.name,
                problems=problems,
            )
        parse_cluster(render_cluster(target))
        if cluster.is_active_backup and (active := await active_hosts(self._service)) != {self._service.node}:
            there = ", ".join(sorted(active)) or "no host"
            hint = f"run the same command on {there}"
            raise Refused(f"the databases are active on {there}", code="not_active", subject=cluster.name, hint=hint)
        if before is None and (why := await self._unsettled(cluster, None)):
            raise Refused(f"the databases are not healthy: {why}", code="not_ready", subject=cluster.name)
        if dry_run:
            return _step_response(f"the databases on {', '.join(hosts)} would be converted to {wanted.databases}")
        if target.is_active_backup:
            await asyncio.to_thread(_install_packages)
        file, about = await self._backups().make()
        change = Conversion(
            to=wanted.databases,
            at=self._service.node,
            hosts=hosts,
            address=wanted.address,
            accepted_risk=wanted.accepted_risk,
            had=about.rows,
        )
        store = self._service.store
        comment = f"started converting the databases to {change.to}"
        await store.write(lambda: put_mark(store.state, MARK, dumps(asdict(change)), comment))
        return _step_response(f"preflight checks passed; backup written to {file}")

    async def _run_step(self, step: Step, cluster: Cluster, change: Conversion) -> dict[str, Any]:
        match step:
            case Settle(why):
                return _step_response(f"waiting for the databases: {why}", waits=True)
            case RemoveCentralRole(hosts):
                await self._declare_roles(cluster, hosts, is_central=False)
                return _step_response(
                    f"{', '.join(hosts)}: databases removed temporarily; {change.at} has the only copy"
                )
            case Convert():
                if change.to != RAFT and not is_externally_managed() and read_shared() is None:
                    write_shared(new_shared())
                await self._declare(with_model(cluster, change.to, change.address, change.accepted_risk))
                return _step_response(f"{change.at}: converting the databases to {change.to}")
            case RestoreCentralRole(hosts):
                await self._declare_roles(cluster, hosts, is_central=True)
                return _step_response(f"{', '.join(hosts)}: adding the databases back")
            case Done():
                _, about = await self._backups().make()
                store = self._service.store
                comment = f"converted the databases to {change.to}"
                await store.write(lambda: drop_mark(store.state, MARK, comment))
                counts = ", ".join(f"{name} {count} ({change.had.get(name, 0)})" for name, count in about.rows.items())
                text = (
                    f"the databases are now {change.to}; objects, ports and bindings (previous counts in "
                    f"parentheses): {counts}"
                )
                return {**_step_response(text), "is_over": True}

    async def _declare(self, cluster: Cluster) -> None:
        """Apply the Cluster and Host objects of a configuration where they differ from the desired state."""
        inventory = self._service.store.inventory
        there = {key: inventory.get(key) for key in objects_from_cluster(cluster)}
        changed = [
            Document(key.kind, key.name, spec)
            for key, spec in objects_from_cluster(cluster).items()
            if (one := there[key]) is None or one.spec != spec
        ]
        await self._service.store.apply(changed)

    async def _declare_roles(self, cluster: Cluster, names: Collection[str], *, is_central: bool) -> None:
        await self._declare(_with_roles(cluster, names, is_central=is_central))

    def _blockers(self, cluster: Cluster, target: Cluster, names: Sequence[str]) -> Iterator[Problem]:
        """Yield the failed preflight checks."""
        state = self._service.store.state
        if state.cluster is None or state.cluster.marks is None:
            hint = "it is upgraded automatically once all central hosts run this version of Ovenbird"
            yield Problem(message="the Ovenbird database has an older schema", hint=hint)
        if self._service.upgrade.behind():
            yield Problem(
                message="NB or SB has an older schema than this host's OVN", hint="run `ovenbird upgrade` first"
            )
        if self._service.store.paused:
            yield Problem(message="the cluster is paused", hint="run `ovenbird resume`")
        for name in names:
            node, host = state.nodes.get(name), cluster.host(name)
            version = node.facts.versions.get("ovenbird", "") if node is not None else ""
            if not self._is_reporting(name):
                hint = f"run `systemctl status ovenbird` on {name}"
                yield Problem(message="its agent is not reporting", kind="Host", name=name, hint=hint)
            elif version != __version__:
                message, hint = (
                    f"it runs Ovenbird {version}, but this host runs {__version__}",
                    "install the same version on both hosts",
                )
                yield Problem(message=message, kind="Host", name=name, hint=hint)
            if name != self._service.node and host is not None and host.roles == {Role.CENTRAL}:
                hint = "add the role compute: the conversion removes the role central from it for about a minute"
                yield Problem(message="central is its only role", kind="Host", name=name, hint=hint)
        if target.is_active_backup:
            yield from _safety_problems(target)
        elif len(names) == 2:
            hint = "give another host the role central, or add one with `ovenbird join TOKEN --roles central,compute`"
            yield Problem(
                message="a Raft cluster of two hosts tolerates no failure: add a third central host first", hint=hint
            )

    async def _address_problems(self, target: Cluster) -> list[Problem]:
        """Return the problems with the requested virtual IP."""
        if not target.is_active_backup or not target.address:
            return []
        try:
            prefix_length(target.address, [host.address for host in target.centrals], await own_addresses())
        except UserError as error:
            return [Problem(message=error.message, hint=error.hint)]
        return []

    def _is_reporting(self, host: str) -> bool:
        age_s = self._service.realisation.heartbeat_age_s(host)
        return age_s is not None and age_s <= HEARTBEAT_STALE_S

    async def _unsettled(self, cluster: Cluster, change: Conversion | None) -> str:
        """Return why the databases do not match the desired state yet, or "" if they do."""
        if not cluster.is_active_backup:
            return await first_unsettled_member(cluster, self._service.node, self._layout)
        views = with_replicas(await probe_members(cluster), self._service.store.nodes(), self._layout, time.time())
        leaves = change is not None and change.to != cluster.databases  # the replicas are about to be removed anyway
        serving = (MemberState.LEADER, MemberState.FOLLOWER)
        away = [f"{view.name} on {one.host}" for view in views for one in view.members if one.state not in serving]
        if away := [one for one in away if change is None or not leaves or one.endswith(f" {change.at}")]:
            return f"{away[0]} is not ready"
        report = await query_pacemaker()
        if report is None:
            return "Pacemaker is not responding"
        known, centrals = set(change.hosts if change is not None else ()), {one.name for one in cluster.centrals}
        left = set(report.online) & known - centrals
        return f"{min(left)} is still leaving Pacemaker" if left else ""

    def _change(self) -> Conversion | None:
        return current_conversion(self._service.store.state.marks)

    def _backups(self) -> Backups:
        return Backups(self._service.cluster.name, self._service.node, self._layout)


def _target(cluster: Cluster, wanted: ConversionRequest, hosts: Collection[str]) -> Cluster:
    """Return the cluster configuration after the conversion."""
    target = with_model(cluster, wanted.databases, wanted.address, wanted.accepted_risk)
    return _with_roles(target, hosts, is_central=True)


def _with_roles(cluster: Cluster, names: Collection[str], *, is_central: bool) -> Cluster:
    def changed(host: Host) -> Host:
        roles = host.roles | {Role.CENTRAL} if is_central else host.roles - {Role.CENTRAL}
        return replace(host, roles=roles) if host.name in names else host

    return replace(cluster, hosts=tuple(map(changed, cluster.hosts)))


def _safety_problems(target: Cluster) -> Iterator[Problem]:
    """Yield the reasons why the target configuration is unsafe. A witness can only be added after the conversion."""
    for problem in site_problems(site_of(target)):
        hint = "use --accept-risk split-brain, then add a witness with `ovenbird host add NAME --witness`"
        yield replace(problem, hint=hint) if len(target.centrals) == 2 else problem


def _install_packages() -> None:
    if lacking := tuple(missing(PACKAGES)):
        install(lacking)


def _step_response(text: str, *, waits: bool = False) -> dict[str, Any]:
    return {"text": text, "waits": waits, "is_over": False}


def database_model_calls(service: ControllerService, layout: Layout) -> list[Call]:
    """Return the route of the conversion endpoint."""
    model = DatabaseModel(service, layout)
    lock = asyncio.Lock()

    async def step(request: Request, body: ConvertDatabases) -> Any:
        """Run the next step of the conversion between Raft and active-backup."""
        wanted = ConversionRequest(
            databases=body.databases,
            address=body.address,
            accepted_risk=body.accepted_risk,
        )
        async with lock:
            return await model.step(wanted, dry_run=body.dry_run)

    return [Call("/v1/databases", step, Permission.CENTRAL, timeout_s=None, method="POST")]
