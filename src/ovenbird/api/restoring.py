"""Restores declared objects from the rows of a backup, with the addresses that were assigned to them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from ovenbird.controller.declared.proposals import ApplyOutcome, check_attachable
from ovenbird.controller.declared.state import DeclaredState
from ovenbird.controller.declared.store import Store
from ovenbird.controller.service import ControllerService
from ovenbird.model.documents import Document
from ovenbird.model.errors import OvenbirdError, Problem, Refused, UserError
from ovenbird.model.objects import CLUSTER_KINDS
from ovenbird.operations.workload_guards import guarded

TABLES = frozenset({"Object", "Batch", "Attachment"})
_HOST_KINDS = frozenset(kind.__name__ for kind in CLUSTER_KINDS)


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


def check_cluster(store: Store, backup_cluster: str) -> None:
    """Raise Refused if the backup is from another cluster and this cluster already has networks."""
    own = store.cluster.name
    if backup_cluster in ("", own) or all(declared.kind in _HOST_KINDS for declared in store.inventory):
        return
    raise Refused(
        f"the backup is from cluster {backup_cluster}, and {own} already has networks; nothing was changed",
        code="other_cluster",
        subject=backup_cluster,
        hint="preview the restore with `--dry-run`, and confirm it with `--from-other-cluster`",
    )


async def restore(service: ControllerService, backup: DeclaredState, *, dry_run: bool, force: bool) -> ApplyOutcome:
    """Restore missing and changed objects in one transaction, then reattach the ports that are not attached."""
    store = service.store
    documents = [
        Document(declared.kind, declared.name, declared.spec, was=declared)
        for declared in backup.inventory
        if declared.kind not in _HOST_KINDS
    ]
    outcome = await guarded(service, lambda guard: store.apply(documents, dry_run=dry_run, guard=guard), force=force)
    warnings, guests = [], {each.port: each.host for each in service.running.now().workloads()}
    for port, record in sorted(backup.attachments.items()):
        if port in store.state.attachments:
            continue
        try:
            if port in guests:
                raise Refused(f"a guest on {guests[port]} is using it")
            if dry_run:
                check_attachable(backup.inventory, store.cluster, port, record.node, record.spec)
            else:
                await store.attach(port, record.node, record.spec)
        except OvenbirdError as error:
            message = f"{'would not be' if dry_run else 'was not'} attached: {error.message}"
            warnings.append(Problem(message=message, kind="Port", name=port, hint=error.hint))
    return replace(outcome, warnings=(*outcome.warnings, *warnings))
