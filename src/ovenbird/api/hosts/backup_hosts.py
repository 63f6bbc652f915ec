"""Declares the gateway and compute hosts of a backup in the new cluster that replaces the lost one.

They survive the central hosts and keep forwarding. Once they are declared, the restore of the objects keeps their
routers, attachments and tunnels in place, and each can join like a reinstalled host.
"""

from dataclasses import replace

from starlette.requests import Request

from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.objects.objects import outcome_json
from ovenbird.api.objects.rollback_and_restore import state_from_rows
from ovenbird.api.objects.schemas import Outcome, RestoreHosts
from ovenbird.controller.ovn.backup_seed import has_network_objects
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Role
from ovenbird.model.errors import Refused, Unavailable
from ovenbird.model.manifests.declared_cluster import objects_from_cluster
from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import Host
from ovenbird.operations.declared_hosts import declared_cluster
from ovenbird.plan.backups.hosts import inherited_settings
from ovenbird.process.background import lane_of_change

READY_S = 20.0
CALL_S = 60.0


def restore_hosts_calls(service: ControllerService) -> list[Call]:
    """Return the endpoint."""
    store = service.store

    async def restore_hosts(request: Request, body: RestoreHosts) -> Outcome:
        """Declare the hosts in a backup that are not central and not declared yet.

        Hosts that are declared get the backup's settings that they lack, and the cluster gets `manage_foreign_routers`.
        A cluster that already has networks refuses the request with the code `has_networks`.
        """
        backup = await lane_of_change(dry_run=body.dry_run).run(state_from_rows, dict(body.rows))
        await store.ready(READY_S)
        _require_new_cluster(service)
        declared = store.inventory.of_kind("Host")
        documents = [
            Document("Host", name, host.spec)
            for name, host in sorted(backup.inventory.of_kind("Host").items())
            if name not in declared and isinstance(host.spec, Host) and Role.CENTRAL.value not in host.spec.roles
        ]
        joining = {each.name for each in documents}
        settings, warnings = inherited_settings(backup.inventory, store.inventory, service.cluster.name)
        outcome = await store.apply([*documents, *settings], dry_run=body.dry_run, joining=joining)
        return outcome_json(replace(outcome, warnings=(*outcome.warnings, *warnings)))

    path = "/v1/restore/hosts"
    return [Call(path, restore_hosts, Permission.OPERATE, timeout_s=CALL_S, method="POST")]


def _require_new_cluster(service: ControllerService) -> None:
    cluster = service.cluster
    if not cluster.declared:
        hint = "the hosts are in that file already; restore the backup without `--hosts`"
        raise Refused("this cluster is configured by a cluster file", code="described_by_file", hint=hint)
    if has_network_objects(service.store):
        raise Refused(
            f"cluster {cluster.name} already has networks, so it is too late to restore hosts; nothing was changed",
            code="has_networks",
            subject=cluster.name,
            hint="add each host with `ovenbird host add`",
        )
    if objects_from_cluster(declared_cluster(service)) != objects_from_cluster(cluster):
        raise Unavailable(f"the agent on {service.node} is restarting with the new hosts", hint="try again")
