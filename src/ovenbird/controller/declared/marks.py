"""Sets and deletes keys of `Cluster.marks`, the map of cluster-wide flags, requests and records."""

from __future__ import annotations

from ovenbird.controller.declared.records import CLUSTER_UUID
from ovenbird.controller.declared.state import DeclaredState
from ovenbird.controller.declared.writer import Proposal
from ovenbird.model.operation import MARK as OPERATIONS_MARK
from ovenbird.ovsdb import Transaction


def put_mark(state: DeclaredState, mark: str, text: str, comment: str) -> Proposal[None]:
    """Propose to set a key in `Cluster.marks` by compare-and-swap. On a conflict, the writer proposes it again."""

    def there() -> str | None:
        return (state.cluster.marks or {}).get(mark) if state.cluster is not None else None

    before = there()
    if before == text:
        return Proposal(None, None)
    txn = Transaction(comment)
    if before is not None:
        txn.wait_exists("Cluster", uuid=CLUSTER_UUID, where=[("marks", "includes", {mark: before})])
        txn.mutate("Cluster", "marks", "delete", (mark,), uuid=CLUSTER_UUID)
    txn.mutate("Cluster", "marks", "insert", {mark: text}, uuid=CLUSTER_UUID)
    # An insert does not overwrite a key that another writer has added meanwhile, so check the result.
    txn.wait_exists("Cluster", uuid=CLUSTER_UUID, where=[("marks", "includes", {mark: text})])
    return Proposal(None, txn, lambda: there() == text)


def require_same_operations(txn: Transaction, state: DeclaredState) -> None:
    """Make a change that has consulted the conflict table commit only if no operation has started or changed since."""
    if state.cluster is None or state.cluster.marks is None:
        return
    seen = {OPERATIONS_MARK: state.marks.get(OPERATIONS_MARK, "")}
    is_absent = OPERATIONS_MARK not in state.marks
    if is_absent:  # no condition tests for a missing key, but an insert does not overwrite one
        txn.mutate("Cluster", "marks", "insert", seen, uuid=CLUSTER_UUID)
    txn.wait_exists("Cluster", uuid=CLUSTER_UUID, where=[("marks", "includes", seen)])
    if is_absent:
        txn.mutate("Cluster", "marks", "delete", (OPERATIONS_MARK,), uuid=CLUSTER_UUID)


def drop_mark(state: DeclaredState, mark: str, comment: str) -> Proposal[None]:
    """Propose to delete a key from `Cluster.marks`, whatever its value."""

    def is_gone() -> bool:
        return state.cluster is None or mark not in (state.cluster.marks or {})

    if is_gone():
        return Proposal(None, None)
    txn = Transaction(comment)
    txn.mutate("Cluster", "marks", "delete", (mark,), uuid=CLUSTER_UUID)
    return Proposal(None, txn, is_gone)
