"""Translates plan steps and the BFD options into OVSDB operations, and maps a failed operation back to its step.

It must never reorder or add steps.
"""

from collections.abc import Iterable
from contextlib import suppress

from ovenbird.model.cluster import BFD_KEYS, Bfd
from ovenbird.ovsdb import Replica, Transaction
from ovenbird.plan.objects.rows import Delete, Insert, Mutate, Step, Update


def add_step(txn: Transaction, step: Step) -> int:
    """Add a step's operations and return their number."""
    match step:
        case Insert(table=table, uuid=uuid, columns=columns):
            txn.insert(table, columns, uuid=uuid)
        case Update():
            return _add_update(txn, step)
        case Delete(table=table, uuid=uuid):
            txn.delete(table, uuid=uuid)
        case Mutate(table=table, uuid=uuid, column=column):
            # Delete first, so that a column with a maximum size never holds both the old and the new elements.
            if step.delete:
                txn.mutate(table, column, "delete", step.delete, uuid=uuid)
            if step.insert:
                txn.mutate(table, column, "insert", step.insert, uuid=uuid)
            return bool(step.delete) + bool(step.insert)
    return 1


def _add_update(txn: Transaction, step: Update) -> int:
    if plain := {column: value for column, value in step.columns.items() if column not in step.maps_read}:
        txn.update(step.table, plain, uuid=step.uuid)
    for column, read in step.maps_read.items():
        wanted = step.columns[column]
        written = {key: value for key, value in wanted.items() if read.get(key) != value}
        txn.mutate(step.table, column, "delete", sorted({*written, *(read.keys() - wanted.keys())}), uuid=step.uuid)
        txn.mutate(step.table, column, "insert", written, uuid=step.uuid)
    return bool(plain) + 2 * len(step.maps_read)


def add_steps(txn: Transaction, steps: Iterable[Step]) -> list[int]:
    """Add steps in order, and return the step index of each operation added."""
    owners: list[int] = []
    for position, step in enumerate(steps):
        owners.extend([position] * add_step(txn, step))
    return owners


TABLE = "NB_Global"


def current_bfd(replica: Replica) -> Bfd | None:
    """Return the timers in NB; None unless all are set to usable values."""
    for row in replica.table(TABLE).values():
        with suppress(KeyError, ValueError):
            min_rx_ms, min_tx_ms, mult = (int(row["options"][key]) for key in BFD_KEYS)
            return Bfd(min_rx_ms=min_rx_ms, min_tx_ms=min_tx_ms, mult=mult) if min(min_rx_ms, min_tx_ms) > 1 else None
    return None


def missing_options(replica: Replica, bfd: Bfd) -> dict[str, dict[str, str]]:
    """Return the options that differ, by row. If there is no row yet, ovn-northd creates it when it starts."""
    wanted = bfd.options
    found = {}
    for uuid, row in replica.table(TABLE).items():
        if different := {key: value for key, value in wanted.items() if row["options"].get(key) != value}:
            found[uuid] = different
    return found


def write_options(txn: Transaction, options: dict[str, dict[str, str]]) -> None:
    """Add operations that write only these options.

    All other keys belong to ovn-northd or to operators, and must never be written.
    """
    for uuid, pairs in options.items():
        txn.mutate(TABLE, "options", "delete", frozenset(pairs), uuid=uuid)
        txn.mutate(TABLE, "options", "insert", pairs, uuid=uuid)
