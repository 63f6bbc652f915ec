"""Commits a transaction and determines its real outcome.

A clustered server reruns a transaction if the entry is not committed within two election timers, or if it loses
leadership. It then replies with the outcome of the second run, so "duplicate uuid" or a failed `wait` may only mean
that the first run succeeded. Each transaction therefore comes with a trace by which its effect can be recognized. A
trace must be unique, so that another writer's change is never mistaken for this transaction.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from ovenbird.controller.store.fence import is_transient
from ovenbird.ovsdb import Client, Transaction, TransactionError


@dataclass(frozen=True, slots=True)
class Trace:
    """A row that has these column values only if the transaction was committed."""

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
