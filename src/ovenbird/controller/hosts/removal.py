"""What the removal or replacement of a host deletes and keeps."""

import time

from ovenbird.controller.hosts import joins
from ovenbird.controller.hosts.join_tokens import TABLE as TOKEN_TABLE
from ovenbird.controller.store import history
from ovenbird.controller.store.event_log import ChangeSummary
from ovenbird.controller.store.marks import change_marks, drop_mark, put_mark
from ovenbird.controller.store.records import CLUSTER_UUID, gateway_uuid, object_uuid
from ovenbird.controller.store.state import DeclaredState
from ovenbird.controller.store.unpacking import unpack_first
from ovenbird.controller.store.writer import Proposal
from ovenbird.model.objects.kinds import Host, Key
from ovenbird.model.records.marks import REMOVED_MARK, RENEWAL_MARK, REPLACED_MARK
from ovenbird.model.records.membership import with_removed
from ovenbird.ovsdb import Transaction
from ovenbird.plan.objects.change import change_of
from ovenbird.plan.objects.rows import row_uuid


def delete_host(state: DeclaredState, name: str, txn: Transaction) -> Proposal[None]:
    """Propose to delete a host in the caller's transaction.

    The rest follows automatically: the host's agent stops its daemons, the leaders remove its database members, and the
    active controller deletes its rows (`ovenbird.controller.reconcile.hosts`).
    """
    key = Key("Host", name)
    host = state.inventory.spec(Host, name)
    if host is None:
        return Proposal(None, None)
    if (first := unpack_first(state, None, key)) is not None:
        return first
    revision = state.revision + 1
    txn.wait_exists("Cluster", uuid=CLUSTER_UUID, where=[("revision", "==", state.revision)])
    txn.delete("Object", uuid=object_uuid(key))
    txn.delete("Gateway", uuid=gateway_uuid(name))
    txn.delete("Attachment", where=[("node", "==", name)])
    txn.delete(TOKEN_TABLE, uuid=row_uuid(TOKEN_TABLE, name))
    txn.update("Cluster", {"revision": revision}, uuid=CLUSTER_UUID)
    removed = with_removed(state.marks, host.address, time.time())
    change_marks(txn, state, {**joins.ending(state, name), REMOVED_MARK: removed, RENEWAL_MARK + name: None})
    previous = history.of_revision(revision, [change_of(key, state.inventory.get(key), None)])
    summary = ChangeSummary(
        text=f"removed {name} from the cluster", subject=str(key), revision=revision, previous=previous
    )
    return Proposal(None, txn, lambda: state.inventory.get(key) is None, rows=4, summary=summary)


def settings_of(state: DeclaredState, name: str) -> Host | None:
    """Return a host's saved settings, or None if there are none that this version can read."""
    try:
        return Host.model_validate_json(state.marks.get(REPLACED_MARK + name, ""))
    except ValueError:
        return None


def save(state: DeclaredState, name: str, settings: Host) -> Proposal[None]:
    """Propose to save a host's settings.

    They can contain BGP passwords. So they are not in the operation's record, which the API shows to every user.
    """
    text = settings.model_dump_json(exclude_defaults=True)
    return put_mark(state, REPLACED_MARK + name, text, f"saved the settings of {name} for its successor")


def forget(state: DeclaredState, name: str) -> Proposal[None]:
    """Propose to delete a host's saved settings."""
    return drop_mark(state, REPLACED_MARK + name, f"deleted the saved settings of {name}")
