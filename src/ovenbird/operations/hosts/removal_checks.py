"""The checks of a host's removal. They run before it starts, and again before each step that changes something."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from ovenbird.controller.gateways.operations import GatewayOperations
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Host, Role
from ovenbird.model.errors import Refused, Unavailable
from ovenbird.model.layout import Layout
from ovenbird.model.records.operations import Activity
from ovenbird.model.replies import Removed, RemovedHost
from ovenbird.operations.access.certificates import reported_certificates
from ovenbird.operations.databases.active_backup import check_not_active
from ovenbird.operations.databases.raft_members import RaftMembers
from ovenbird.operations.records import READY_S, Records
from ovenbird.operations.workload_guards import require_safe
from ovenbird.pki.key_files import read_ca
from ovenbird.plan.operations.removal import is_removing
from ovenbird.plan.raft.removal import (
    Removals,
    check_quorums,
    is_stale,
    member_removals,
    removal_activity,
    removals_json,
    server_ids,
)
from ovenbird.plan.workloads.guard import removal_refusal


@dataclass(frozen=True, slots=True, kw_only=True)
class Leaving:
    """The state of a host that is to be removed."""

    host: Host
    activity: Activity
    removals: Removals
    members: Mapping[str, list[str]]
    """Database -> server IDs of all its members."""
    routers: tuple[str, ...]
    """The routers that are active on it."""
    workloads: tuple[str, ...]

    @property
    def is_down(self) -> bool:
        """Whether it shows no sign of life."""
        return self.activity is Activity.REMOVE_DOWN_HOST

    @property
    def needs_drain(self) -> bool:
        """Whether it is a gateway that can hand over its routers."""
        return Role.GATEWAY in self.host.roles and not self.is_down

    def to_json(self, *, dry_run: bool = False) -> Removed:
        """Return the result of its removal."""
        left: RemovedHost = {
            "host": self.host.name,
            "routers": list(self.routers),
            "workloads": list(self.workloads),
            "dry_run": dry_run,
        }
        return {"removed": removals_json(self.removals), "left": left, "dry_run": dry_run}


class RemovalChecks:
    """Observes a host that is to be removed, and decides whether that is safe now."""

    def __init__(self, service: ControllerService, layout: Layout) -> None:
        self._service = service
        self._records = Records(service)
        self._gateways = GatewayOperations(service)
        self.members = RaftMembers(service, layout)

    async def observe(self, host: Host) -> Leaving:
        """Return the state of a host. Raises Unavailable."""
        service, name = self._service, host.name
        voters = await self.members.voters() if host.is_central and not service.cluster.is_active_backup else {}
        removals = member_removals(voters, name)
        try:
            await service.store.ready(READY_S)  # otherwise every host would seem to have stopped reporting
        except Unavailable:
            check_quorums(removals)  # its error names the hosts to bring back
            if not is_stale(removals):
                raise
        activity = removal_activity(
            removals,
            is_central=host.is_central,
            is_reporting=name == service.node or (service.store.synced and not self._records.is_silent(name)),
            is_forwarding=any(
                peer.facts.bfd_up.get(name) for peer in service.store.nodes() if self._records.is_reporting(peer.name)
            ),
        )
        routers: tuple[str, ...] = ()
        if Role.GATEWAY in host.roles and (service.nb.synced or activity is not Activity.REMOVE_DOWN_HOST):
            routers = tuple(sorted(one.name for one in (await self._gateways.view()).routers if one.active == name))
        return Leaving(
            host=host,
            activity=activity,
            removals=removals,
            members=server_ids(voters, name),
            routers=routers,
            workloads=tuple(each.port for each in service.running.now().on(name)),
        )

    async def check(self, leaving: Leaving, *, force: bool) -> None:
        """Raise Refused if the removal would cost a quorum, a router or, without `force`, a workload or the CA key."""
        service, name = self._service, leaving.host.name
        if leaving.host.is_central and service.cluster.is_active_backup:
            await check_not_active(service, name)
        if is_stale(leaving.removals):
            hint = f"run `ovenbird host remove {name}` to remove that member, then repeat the command"
            raise Refused(f"{name} has a stale database member", code="member_missing", subject=name, hint=hint)
        check_quorums(leaving.removals)
        if leaving.removals and name == service.node:
            hint = "run the same command on another central host"
            raise Refused(f"{name} cannot remove itself", code="own_host", subject=name, hint=hint)
        await self.members.check_can_transfer_leadership(leaving.host, leaving.removals)
        if not force:
            self._check_ca_key(name)
            await require_safe(service, lambda running: removal_refusal(name, running, service.cluster))
        await self.drain(leaving, dry_run=True)

    async def drain(self, leaving: Leaving, *, dry_run: bool = False) -> None:
        """Drain a running gateway. The last one may be drained if it is idle and no other removal counts on it."""
        name, gateways = leaving.host.name, self._service.gateways.names
        if leaving.needs_drain and name in gateways:
            others = (each for each in self._records.all() if is_removing(each) and each.host != name)
            is_needed = any(each.host in gateways and each.result["left"]["routers"] for each in others)
            await self._gateways.drain(name, force=not (leaving.routers or is_needed), dry_run=dry_run)

    def _check_ca_key(self, name: str) -> None:
        """Raise Refused if no other host has the CA key: a removed host deletes its copy."""
        service = self._service
        holders = {host for host, certificate in reported_certificates(service).items() if certificate.signs}
        if holders == {name} and (name == service.node or read_ca(Path(service.cluster.tls)) is None):
            raise Refused(
                f"only {name} has the CA key, and a removed host deletes it",
                code="last_ca_key",
                subject=name,
                hint=(
                    f"wait until `ovenbird cert list` shows another host with the CA key; if {name} is permanently "
                    "lost, use --force"
                ),
            )
