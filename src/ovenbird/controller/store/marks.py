"""Writes marks, wherever they are stored: in `Cluster.marks` or in the table `Record` (ADR 0044).

Callers read `DeclaredState.marks` and never learn the place.
"""

from collections.abc import Collection, Mapping

from ovenbird.controller.store.records import CLUSTER_UUID
from ovenbird.controller.store.state import DeclaredState
from ovenbird.controller.store.writer import Proposal
from ovenbird.model.records.marks import OPERATIONS_MARK, TABLE, reader_of
from ovenbird.ovsdb import Transaction

MarkChanges = Mapping[str, str | None]
"""Key -> new value, or None to delete it."""


def put_mark(state: DeclaredState, mark: str, text: str, comment: str) -> Proposal[None]:
    """Propose to set a mark."""
    return propose_marks(state, {mark: text}, comment)


def drop_mark(state: DeclaredState, mark: str, comment: str) -> Proposal[None]:
    """Propose to delete a mark."""
    return propose_marks(state, {mark: None}, comment)


def propose_marks(state: DeclaredState, changes: MarkChanges, comment: str) -> Proposal[None]:
    """Propose to change marks by compare-and-swap. On a conflict, the writer proposes it again."""

    def is_applied() -> bool:
        return all(state.marks.get(key) == text for key, text in changes.items())

    if is_applied():
        return Proposal(None, None)
    txn = Transaction(comment)
    change_marks(txn, state, changes)
    return Proposal(None, txn, is_applied)


def change_marks(txn: Transaction, state: DeclaredState, changes: MarkChanges) -> None:
    """Add operations that change marks by compare-and-swap. A transaction can change each key only once."""
    _require_same(txn, state, changes.keys())
    overwrite_marks(txn, changes)


def overwrite_marks(txn: Transaction, changes: MarkChanges) -> None:
    """Add operations that change marks, whatever their values are by then."""
    for key, text in changes.items():
        if (reader := reader_of(key)) is None:
            txn.mutate("Cluster", "marks", "delete", (key,), uuid=CLUSTER_UUID)
            if text is not None:
                txn.mutate("Cluster", "marks", "insert", {key: text}, uuid=CLUSTER_UUID)
        else:
            txn.delete(TABLE, where=[("key", "==", key)])
            if text is not None:
                txn.insert(TABLE, {"key": key, "value": text, "reader": reader})


def require_same_operations(txn: Transaction, state: DeclaredState) -> None:
    """Make a change that has consulted the conflict table commit only if no operation has started or changed since."""
    _require_same(txn, state, (OPERATIONS_MARK,))


def _require_same(txn: Transaction, state: DeclaredState, keys: Collection[str]) -> None:
    """Make a transaction commit only if these marks still have the same values."""
    for key in keys:
        if reader_of(key) is not None:
            rows = [{"value": state.marks[key]}] if key in state.marks else []
            txn.wait(TABLE, where=[("key", "==", key)], columns=["value"], rows=rows)
            continue
        # No condition tests for a missing key, but an insert does not overwrite one.
        seen = {key: state.marks.get(key, "")}
        if key not in state.marks:
            txn.mutate("Cluster", "marks", "insert", seen, uuid=CLUSTER_UUID)
        txn.wait_exists("Cluster", uuid=CLUSTER_UUID, where=[("marks", "includes", seen)])
        if key not in state.marks:
            txn.mutate("Cluster", "marks", "delete", (key,), uuid=CLUSTER_UUID)
