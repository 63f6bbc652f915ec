"""Epoch fencing: the operations that claim leadership, and the check that starts every transaction of the leader.

*Every* NB transaction of the controller must contain the check on its control row. The lock only says which controller
should be active; the epoch decides which one can write.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from ovenbird.controller.store.records import CLUSTER_UUID
from ovenbird.ovsdb import Canceled, Client, NotAllowed, OvsdbError, Transaction, TransactionError
from ovenbird.plan.election.heartbeat import ControllerHeartbeat
from ovenbird.plan.election.leadership import CONTROL_NAME, CONTROL_TABLE, CONTROL_UUID, EPOCH, Claim, Control

FENCE_INDEX = 0
"""Index of the epoch check among the operations of a leader's transaction."""
PULSE_TABLE = "Pulse"
"""Its only row is the heartbeat of the latest leader."""


def raise_epoch(claim: Claim, holder: str, *, taken: str = "") -> Transaction:
    """Return the transaction that makes this candidate the holder in the Ovenbird database.

    A forced takeover fails if the heartbeat has advanced.
    """
    txn = begin_in_store(claim.store_epoch, f"{holder} claims epoch {claim.epoch}")
    if claim.preempted is not None:
        _require_unchanged_pulse(txn, claim.preempted)
    txn.update("Cluster", {"epoch": claim.epoch, "holder": holder}, uuid=CLUSTER_UUID)
    txn.delete(PULSE_TABLE, where=[])
    txn.insert(PULSE_TABLE, {"epoch": claim.epoch, "holder": holder, "beat": 0, "taken": taken})
    return txn


def beat_in_store(epoch: int, beat: int) -> Transaction:
    """Return the transaction for a leader's heartbeat. It fails if the epoch has ended."""
    txn = begin_in_store(epoch, "heartbeat")
    txn.update(PULSE_TABLE, {"beat": beat}, where=[("epoch", "==", epoch)])
    return txn


def write_probe_in_store(pulse: ControllerHeartbeat, name: str) -> Transaction:
    """Return the transaction with which a candidate tests whether the database accepts writes.

    It fails if the heartbeat has advanced. It changes a row, because otherwise it would not be replicated.
    """
    txn = begin_in_store(pulse.epoch, f"{name} suspects that {pulse.holder} is hung")
    _require_unchanged_pulse(txn, pulse)
    txn.mutate(PULSE_TABLE, "doubts", "+=", 1, where=[])
    return txn


def _require_unchanged_pulse(txn: Transaction, pulse: ControllerHeartbeat) -> None:
    row = {"epoch": pulse.epoch, "beat": pulse.beat}
    txn.wait(PULSE_TABLE, where=[], columns=tuple(row), rows=(row,))


def claim_nb(claim: Claim, holder: str) -> tuple[Transaction, Control]:
    """Return the transaction that raises the epoch in NB if the control row is unchanged, and the row's new value."""
    txn = Transaction(f"{holder} claims epoch {claim.epoch}")
    control = Control(epoch=claim.epoch, holder=holder, revision=claim.nb.revision, beat=claim.nb.beat + 1)
    row = {"name": CONTROL_NAME, "external_ids": control.external_ids()}
    if claim.nb.seen is None:
        # If two candidates both see no row, only one of them can insert this UUID.
        txn.insert(CONTROL_TABLE, row, uuid=CONTROL_UUID)
        return txn, control
    txn.wait(
        CONTROL_TABLE,
        where=[("_uuid", "==", CONTROL_UUID)],
        columns=("external_ids",),
        rows=({"external_ids": dict(claim.nb.seen)},),
    )
    txn.update(CONTROL_TABLE, row, uuid=CONTROL_UUID)
    return txn, control


def begin_fenced(epoch: int, comment: str) -> Transaction:
    """Return a transaction that fails unless this is the current epoch in NB."""
    txn = Transaction(comment)
    txn.wait_exists(CONTROL_TABLE, uuid=CONTROL_UUID, where=[("external_ids", "includes", {EPOCH: str(epoch)})])
    return txn


def begin_in_store(epoch: int | None, comment: str) -> Transaction:
    """Return a transaction that fails unless this is the current epoch in the Ovenbird database."""
    txn = Transaction(comment)
    txn.wait_exists("Cluster", uuid=CLUSTER_UUID, where=[("epoch", "==", -1 if epoch is None else epoch)])
    return txn


def stamp(txn: Transaction, control: Control) -> None:
    """Update the control row with the revision and a new beat, which forces the commit through Raft."""
    txn.update(CONTROL_TABLE, {"external_ids": control.external_ids()}, uuid=CONTROL_UUID)


def is_transient(error: OvsdbError) -> bool:
    """Whether an error was caused by an election, a demotion or a cancellation, not by the transaction's content."""
    if isinstance(error, Canceled | NotAllowed):
        return True
    return isinstance(error, TransactionError) and error.tag == "cluster error"


@dataclass(frozen=True, slots=True)
class Trace:
    """A row that has these column values only if the transaction was committed.

    A clustered server reruns a transaction if the entry is not committed within two election timers, or if it loses
    leadership. It then replies with the outcome of the second run, so "duplicate uuid" or a failed `wait` may only mean
    that the first run succeeded. Each transaction therefore comes with a trace by which its effect can be recognized. A
    trace must be unique, so that another writer's change is never mistaken for this transaction.
    """

    table: str
    uuid: str
    columns: Mapping[str, Any] = field(default_factory=dict)


async def commit_traced(client: Client, txn: Transaction, trace: Trace, *, timeout_s: float) -> None:
    """Commit a transaction that has not been committed before. Raises the errors of `Client.transact`.

    TransactionError means that nothing was committed, unless `is_transient` is true and the outcome is unknown.
    """
    try:
        await client.transact(txn, timeout_s=timeout_s)
    except TransactionError as error:
        if is_transient(error) or not await _trace_exists(client, trace, timeout_s):
            raise


async def _trace_exists(client: Client, trace: Trace, timeout_s: float) -> bool:
    txn = Transaction()
    txn.select(trace.table, where=[("_uuid", "==", trace.uuid)], columns=tuple(trace.columns))
    rows = (await client.transact(txn, timeout_s=timeout_s)).rows(0)
    return any(all(row[column] == value for column, value in trace.columns.items()) for row in rows)
