"""Writes marks, wherever they are stored: in `Cluster.marks` or in the table `Record` (ADR 0044).

Callers read `DeclaredState.marks` and never learn the place. Each write deletes its key from both places and inserts it
into the right one, so writers that disagree about the place during an upgrade lose nothing.
"""

import re
from collections.abc import Callable, Collection, Mapping

from ovenbird.controller.store.records import CLUSTER_UUID
from ovenbird.controller.store.state import DeclaredState
from ovenbird.controller.store.writer import Proposal
from ovenbird.model.records.marks import OLD_RENEWALS_MARK, OPERATIONS_MARK, REMOVED_MARK, TABLE, reader_of
from ovenbird.model.untrusted_json import read_object
from ovenbird.ovsdb import Transaction

MarkChanges = Mapping[str, str | None]
"""Key -> new value, or None to delete it."""
_WRITE_ID = re.compile(r"[0-9a-f]{32}")
_OLD_TEST_WRITE = "probed"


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
    overwrite_marks(txn, state, changes)


def overwrite_marks(txn: Transaction, state: DeclaredState, changes: MarkChanges) -> None:
    """Add operations that change marks, whatever their values are by then."""
    if not (changes and state.keeps_marks):
        return
    in_map, belongs_in_row = {}, _placement(state)
    for key, text in changes.items():
        if _may_be_row(state, key):
            txn.delete(TABLE, where=[("key", "==", key)])
        if text is not None and belongs_in_row(key):
            txn.insert(TABLE, {"key": key, "value": text, "reader": reader_of(key)})
        elif text is not None:
            in_map[key] = text
    txn.mutate("Cluster", "marks", "delete", tuple(changes), uuid=CLUSTER_UUID)
    if in_map:
        txn.mutate("Cluster", "marks", "insert", in_map, uuid=CLUSTER_UUID)


def require_same_operations(txn: Transaction, state: DeclaredState) -> None:
    """Make a change that has consulted the conflict table commit only if no operation has started or changed since."""
    _require_same(txn, state, (OPERATIONS_MARK,))


def _require_same(txn: Transaction, state: DeclaredState, keys: Collection[str]) -> None:
    """Make a transaction commit only if these marks still have the same values, in the same places."""
    if not (keys and state.keeps_marks):
        return
    # No condition tests for a missing key, but an insert does not overwrite one.
    absent = {key: "" for key in keys if key not in state.marks_in_map}
    if absent:
        txn.mutate("Cluster", "marks", "insert", absent, uuid=CLUSTER_UUID)
    seen = {key: state.marks_in_map.get(key, "") for key in keys}
    txn.wait_exists("Cluster", uuid=CLUSTER_UUID, where=[("marks", "includes", seen)])
    if absent:
        txn.mutate("Cluster", "marks", "delete", tuple(absent), uuid=CLUSTER_UUID)
    for key in keys:
        if _may_be_row(state, key):
            rows = [{"value": state.marks_in_rows[key]}] if key in state.marks_in_rows else []
            txn.wait(TABLE, where=[("key", "==", key)], columns=["value"], rows=rows)


def _may_be_row(state: DeclaredState, key: str) -> bool:
    return state.has_table(TABLE) and reader_of(key) is not None


def _placement(state: DeclaredState) -> Callable[[str], bool]:
    """Return the test whether a key belongs in a row: whether every host that reads it would find it there."""
    centrals_read_rows = state.hosts_read_tables(state.central_hosts())

    def belongs_in_row(key: str) -> bool:
        if key == REMOVED_MARK:  # any host may have to look up its own removal, after which it deletes its report
            return state.hosts_read_tables(state.nodes)
        return centrals_read_rows and reader_of(key) is not None

    return belongs_in_row


def propose_moves(state: DeclaredState) -> Proposal[None]:
    """Propose to move the marks that are in the wrong place: into rows after an upgrade, and back after a downgrade."""
    changes = _misplaced(state)
    if not changes:
        return Proposal(None, None)
    txn = Transaction(f"move {len(changes)} marks")
    change_marks(txn, state, changes)
    return Proposal(None, txn, lambda: not _misplaced(state), rows=len(changes))


def _misplaced(state: DeclaredState) -> dict[str, str | None]:
    changes, belongs_in_row = dict[str, str | None](), _placement(state)
    for key, text in state.marks_in_map.items():
        if not belongs_in_row(key):
            continue
        if key.startswith(":") or _WRITE_ID.fullmatch(text):
            changes[key] = text
        elif key == _OLD_TEST_WRITE:
            changes[key] = None
    for key in state.marks_in_rows:
        if _may_be_row(state, key) and not belongs_in_row(key):
            changes[key] = state.marks[key]
    if OLD_RENEWALS_MARK in state.marks and state.has_table(TABLE) and not _has_pending_old_renewal(state):
        changes[OLD_RENEWALS_MARK] = None
    return changes


def _has_pending_old_renewal(state: DeclaredState) -> bool:
    serials = read_object(state.marks[OLD_RENEWALS_MARK])
    reports = {host: state.nodes[host].facts.certificate for host in serials if host in state.nodes}
    return any(report is None or report.serial == serials[host] for host, report in reports.items())
