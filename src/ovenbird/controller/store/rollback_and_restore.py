"""Builds the transaction that returns objects and attachments to an earlier state, for a rollback or a restore.

The earlier state passes the same admission as an apply. This module neither waits nor sends.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from ovenbird.controller.store import proposals
from ovenbird.controller.store.marks import change_marks, require_same_operations
from ovenbird.controller.store.proposals import ApplyOutcome
from ovenbird.controller.store.records import AttachmentRecord
from ovenbird.controller.store.state import DeclaredState
from ovenbird.controller.store.writer import Proposal
from ovenbird.model.cluster import Cluster
from ovenbird.model.errors import OvenbirdError, Problem, Timeout
from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import Declared, Key
from ovenbird.model.objects.metadata import set_of
from ovenbird.plan.admission.hosts import HOST_KINDS
from ovenbird.plan.capabilities import Capabilities
from ovenbird.plan.objects.change import Admission
from ovenbird.plan.objects.inventory import InventoryView


@dataclass(frozen=True, slots=True, kw_only=True)
class EarlierState:
    """The state to return to. Objects that it does not mention stay as they are, and so do Host and Cluster objects."""

    objects: Mapping[Key, Declared | None]
    """None deletes the object, and detaches it if it is an attached port."""
    attachments: Sequence[AttachmentRecord]
    """Restored for the ports that are not attached now."""
    cause: str
    """Begins the event's text."""
    based_on: int | None = None
    """The current revision, if the state was derived from it."""
    marks: Mapping[str, str] = field(default_factory=dict)
    """Marks to set."""
    is_backup: bool = False
    """Whether to restore objects even if they need hosts, zones or uplinks that the cluster lacks."""


def within_sets(earlier: EarlierState, view: InventoryView, sets: Collection[str]) -> EarlierState:
    """Return the part of an earlier state that has only objects which were and are in these sets."""
    objects = {
        key: old
        for key, old in earlier.objects.items()
        if all(set_of(each.spec) in sets for each in (old, view.get(key)) if each)
    }

    def is_own(each: AttachmentRecord) -> bool:
        key = Key("Port", each.port)
        port = objects.get(key) or view.get(key)
        return port is not None and set_of(port.spec) in sets and not proposals.is_machine(each)

    return replace(earlier, objects=objects, attachments=list(filter(is_own, earlier.attachments)))


class Overtaken(Timeout):
    """Another change was committed after the earlier state was derived."""


def admitted(state: DeclaredState, cluster: Cluster, earlier: EarlierState, capabilities: Capabilities) -> Admission:
    """Return the changes that lead to an earlier state, once they have passed every check."""
    if earlier.based_on not in (None, state.revision):
        raise Overtaken("other changes keep being applied", code="conflict", hint="nothing was changed; try again")
    objects = {key: old for key, old in earlier.objects.items() if key.kind not in HOST_KINDS}
    return proposals.admitted(
        state,
        cluster,
        [Document(old.kind, old.name, old.spec, was=old) for old in objects.values() if old is not None],
        deleted=[key for key, old in objects.items() if old is None and state.inventory.get(key) is not None],
        capabilities=capabilities,
        is_backup=earlier.is_backup,
    )


def propose(
    state: DeclaredState,
    admission: Admission,
    *,
    cluster: Cluster,
    earlier: EarlierState,
    dry_run: bool,
    guests: Mapping[str, str],
) -> Proposal[ApplyOutcome]:
    """Propose to return to an earlier state. `guests` maps the ports that must not be attached to their guests' hosts.

    An attachment that cannot be restored causes a warning, in a dry run too.
    """
    assert admission.view is not None
    wanted = {each.port: each for each in earlier.attachments if each.port not in state.attachments}
    obstacles = list(_obstacles(admission.view, cluster, wanted, guests, dry_run=dry_run))
    for each in obstacles:
        del wanted[each.name]
    admission = replace(admission, warnings=(*admission.warnings, *obstacles))
    proposal = proposals.propose_objects(
        state, admission, dry_run=dry_run, attach=tuple(wanted.values()), cause=earlier.cause
    )
    if proposal.txn is None or not proposal.is_final:
        return proposal
    require_same_operations(proposal.txn, state)
    change_marks(proposal.txn, state, earlier.marks)
    return proposal


def _obstacles(
    view: InventoryView,
    cluster: Cluster,
    wanted: Mapping[str, AttachmentRecord],
    guests: Mapping[str, str],
    *,
    dry_run: bool,
) -> Iterator[Problem]:
    for port, each in wanted.items():
        if cluster.host(each.node) is None:
            why, hint = f"{each.node} is not a host of this cluster", "once it has joined, run this command again"
        elif port in guests:
            why = f"a guest on {guests[port]} is using it"
            hint = f"to attach it anyway, run `ovenbird port attach {port} --node {each.node} --force` with its options"
        else:
            try:
                proposals.check_attachable(view, cluster, port, each.node, each.spec)
                continue
            except OvenbirdError as error:
                why, hint = error.message, error.hint
        message = f"{'would not be' if dry_run else 'was not'} attached: {why}"
        yield Problem(message=message, kind="Port", name=port, hint=hint)
