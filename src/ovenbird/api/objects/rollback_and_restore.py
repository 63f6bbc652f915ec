"""Returns objects and attachments to an earlier state: that of a backup or of a revision."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from ovenbird.controller.ovn.backup_seed import WireRows, has_network_objects, seeded
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.proposals import ApplyOutcome, Guard
from ovenbird.controller.store.records import AttachmentRecord
from ovenbird.controller.store.rollback_and_restore import EarlierState
from ovenbird.controller.store.state import DeclaredState
from ovenbird.controller.store.store import Store
from ovenbird.model.cluster import Cluster, IpsecStage
from ovenbird.model.errors import Problem, Refused, UserError
from ovenbird.model.objects.cluster import ClusterSettings
from ovenbird.model.records.marks import RESTORED_FROM_MARK
from ovenbird.model.records.operations import Activity
from ovenbird.operations.guards import without_conflicts
from ovenbird.operations.workload_guards import POLL_S, SETTLE_S, guarded, with_workload_warnings
from ovenbird.process.waiting import async_attempts

TABLES = frozenset({"Object", "Batch", "Attachment"})


def state_from_rows(rows: Mapping[str, Sequence[Mapping[str, Any]]]) -> DeclaredState:
    """Return the state stored in rows of the Ovenbird database. Raises UserError if any cannot be read."""
    state = DeclaredState()
    try:
        state.feed((table, None, row) for table in sorted(TABLES & rows.keys()) for row in rows[table])
    except (KeyError, TypeError, AttributeError) as error:
        raise UserError(f"these are not valid backup rows: {error!r}", code="bad_backup") from error
    if state.unreadable:
        problems = [Problem(message=why, kind=key.kind, name=key.name) for key, why in state.unreadable.items()]
        hint = "a newer version of Ovenbird created this backup; restore it with that version"
        raise UserError("the backup has objects that this version cannot read", hint=hint, problems=problems)
    return state


async def restore(
    service: ControllerService,
    backup: DeclaredState,
    southbound: WireRows,
    *,
    cluster: str,
    cluster_uuid: str,
    dry_run: bool,
    force: bool,
) -> ApplyOutcome:
    """Restore missing and changed objects, and missing attachments. The origin is not checked if it is empty."""
    marks, warnings = _check_origin(service.store, cluster, cluster_uuid)
    if not force and cluster_uuid != service.store.state.cluster_uuid:
        check_encryption(backup, service.cluster)
    earlier = EarlierState(
        objects={declared.key: declared for declared in backup.inventory},
        attachments=[backup.attachments[port] for port in sorted(backup.attachments)],
        cause="restored a backup",
        marks=marks,
        is_backup=True,
    )
    async with seeded(service.store, service.nb, service.sb, {} if dry_run else southbound) as about_keys:
        outcome = await revert(service, earlier, dry_run=dry_run, force=force)
    return replace(outcome, warnings=(*warnings, *outcome.warnings, *about_keys))


def check_encryption(backup: DeclaredState, cluster: Cluster) -> None:
    """Raise Refused if the networks of a cluster with encrypted tunnels would move to one without."""
    settings = (declared.spec for declared in backup.inventory.of_kind("Cluster").values())
    had_ipsec = any(isinstance(spec, ClusterSettings) and IpsecStage(spec.ipsec).encrypts for spec in settings)
    if had_ipsec and not cluster.ipsec.encrypts:
        raise Refused(
            "the backup is from a cluster with encrypted tunnels, but this one has none; nothing was changed",
            code="not_encrypted",
            hint="run `ovenbird ipsec enable` first, or use --force to send the workloads' traffic in plaintext",
        )


def _check_origin(store: Store, name: str, uuid: str) -> tuple[dict[str, str], list[Problem]]:
    """Return the marks to set, and warnings. Raises Refused for another cluster's backup if this one has networks.

    A cluster without networks accepts any backup: it may replace a lost cluster, and will then need that cluster's
    backup again for the attachments of hosts that join later.
    """
    own_name, own_uuid = store.cluster.name, store.state.cluster_uuid
    if not (name or uuid) or (uuid and uuid in (own_uuid, store.state.marks.get(RESTORED_FROM_MARK))):
        return {}, []
    if not has_network_objects(store):
        return {RESTORED_FROM_MARK: uuid} if uuid and own_uuid else {}, []
    if name == own_name and not (uuid and own_uuid):
        message = f"the backup has no cluster UUID, so it may be from another cluster that is also called {name}"
        return {}, [] if uuid else [Problem(message=message)]
    raise Refused(
        f"the backup is from {'another cluster called' if name == own_name else 'cluster'} {name}, and this cluster "
        "already has networks; nothing was changed",
        code="other_cluster",
        subject=name,
        evidence=f"cluster UUID of the backup: {uuid or 'none'}; of this cluster, {own_name}: {own_uuid or 'none'}",
        hint="to restore it anyway, add `--from-other-cluster`; preview that with `--dry-run`",
    )


async def revert(service: ControllerService, earlier: EarlierState, *, dry_run: bool, force: bool) -> ApplyOutcome:
    """Return to an earlier state in one transaction, subject to the guards of an apply."""
    # A workload that was just detached looks like a guest until it is unplugged.
    async for _ in async_attempts(SETTLE_S, POLL_S):
        if not (guests := _guests(service, earlier.attachments)):
            break

    def checked(guard: Guard | None) -> Guard:
        return with_workload_warnings(service, without_conflicts(service, guard, Activity.RESTORE))

    return await guarded(
        service,
        lambda guard: service.store.revert(earlier, dry_run=dry_run, guests=guests, guard=checked(guard)),
        force=force,
        detaches=True,
    )


def _guests(service: ControllerService, attachments: Sequence[AttachmentRecord]) -> dict[str, str]:
    """Return the ports of missing attachments that a guest is using, with its host.

    The attachment's own workload, which its host has kept through the loss of the databases, is not a guest. Nor
    is the restored binding to a host that has not joined again yet.
    """
    state, running = service.store.state, service.running.now()
    wanted = {each.port: each.node for each in attachments if each.port not in state.attachments}
    reports = ((name, node.facts.workloads) for name, node in state.nodes.items())
    kept = {(port, host) for host, report in reports if report for port in report.kept if wanted.get(port) == host}
    kept |= {(port, host) for port, host in wanted.items() if host not in state.nodes}
    return {
        each.port: each.host
        for each in running.workloads()
        if each.port in wanted and (each.port, each.host) not in kept
    }
