"""Declares again what was declared once, from the rows of a backup: with the addresses that things had."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from ovenbird.api.workload_guards import guarded
from ovenbird.controller.declared.proposals import ApplyOutcome, check_attachable
from ovenbird.controller.declared.state import DeclaredState
from ovenbird.controller.declared.store import Store
from ovenbird.controller.service import ControllerService
from ovenbird.model.documents import Document
from ovenbird.model.errors import OvenbirdError, Problem, Refused, UserError
from ovenbird.model.objects import CLUSTER_KINDS

TABLES = frozenset({"Object", "Batch", "Attachment"})
_HOST_KINDS = frozenset(kind.__name__ for kind in CLUSTER_KINDS)


def state_from_rows(rows: Mapping[str, Sequence[Mapping[str, Any]]]) -> DeclaredState:
    """Return the state that rows of the Ovenbird database hold. Raises UserError with those that cannot be read."""
    state = DeclaredState()
    try:
        state.feed((table, None, row) for table in sorted(TABLES & rows.keys()) for row in rows[table])
    except (KeyError, TypeError, AttributeError) as error:
        raise UserError(f"these are no rows of a backup: {error!r}", code="bad_backup") from error
    if state.unreadable:
        problems = [Problem(message=why, kind=key.kind, name=key.name) for key, why in state.unreadable.items()]
        hint = "a newer version made this backup: restore it with that one"
        raise UserError("the backup has objects that this version cannot read", hint=hint, problems=problems)
    return state


def check_cluster(store: Store, whose: str) -> None:
    """Raise Refused where the backup is another cluster's, and this one has networks of its own."""
    own = store.cluster.name
    if whose in ("", own) or all(declared.kind in _HOST_KINDS for declared in store.inventory):
        return
    raise Refused(
        f"the backup is of cluster {whose}, and {own} has networks of its own: nothing was changed",
        code="other_cluster",
        subject=whose,
        hint="`--dry-run` shows what would come; `--from-other-cluster` brings it",
    )


async def restore(service: ControllerService, then: DeclaredState, *, dry_run: bool, force: bool) -> ApplyOutcome:
    """Bring back what is missing or was changed, all of it or nothing; then attach what is attached nowhere."""
    store = service.store
    documents = [
        Document(declared.kind, declared.name, declared.spec, was=declared)
        for declared in then.inventory
        if declared.kind not in _HOST_KINDS
    ]
    outcome = await guarded(service, lambda guard: store.apply(documents, dry_run=dry_run, guard=guard), force=force)
    left, guests = [], {each.port: each.host for each in service.running.now().workloads()}
    for port, record in sorted(then.attachments.items()):
        if port in store.state.attachments:
            continue
        try:
            if port in guests:
                raise Refused(f"a guest on {guests[port]} is running on it")
            if dry_run:
                check_attachable(then.inventory, store.cluster, port, record.node, record.spec)
            else:
                await store.attach(port, record.node, record.spec)
        except OvenbirdError as error:
            message = f"{'would not be' if dry_run else 'is not'} attached: {error.message}"
            left.append(Problem(message=message, kind="Port", name=port, hint=error.hint))
    return replace(outcome, warnings=(*outcome.warnings, *left))
