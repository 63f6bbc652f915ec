"""Committing a transaction and being told the truth about it.

A clustered server that has not seen an entry committed within two election timers, or has lost the leadership
meanwhile, runs the transaction again by itself. What it answers is then the outcome of the second run, and "duplicate
uuid" or a failed `wait` may only say that the first one went in. So each transaction here says how to know its work.
It must never take work of others for that of this transaction: a trace is something that nobody else leaves.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from ovenbird.controller.declared.fence import is_transient
from ovenbird.ovsdb import Client, Transaction, TransactionError


@dataclass(frozen=True, slots=True)
class Trace:
    """A row that is so only if the transaction was committed."""

    table: str
    uuid: str
    columns: Mapping[str, Any] = field(default_factory=dict)


async def commit_traced(client: Client, txn: Transaction, trace: Trace, *, timeout_s: float) -> None:
    """Commit a transaction that was not committed before; errors as of `Client.transact`.

    TransactionError: nothing of it was committed, unless `is_passing` says that this is unknown.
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
