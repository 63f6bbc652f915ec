"""Makes all clients of a database give up entries that the cluster has lost, including clients that are not ours."""

from __future__ import annotations

from contextlib import suppress

from ovenbird.model.cluster import Database
from ovenbird.ovsdb import Client, ConnectionLost, DeadlineExceeded, Transaction

KEY = "ovenbird-resynchronizing"
CONVERT_S = 300.0
_SCRATCH = {
    Database.NB: ("NB_Global", "external_ids"),
    Database.SB: ("SB_Global", "external_ids"),
    Database.OVENBIRD: ("Cluster", "marks"),
}


async def advance_past(client: Client, database: Database, index: int) -> None:
    """Write entries until the log has passed an index. Raises `OvsdbError`.

    A client rejects every member whose index is lower than one that it has seen (ovsdb(7), "Clustered Database Service
    Model"). When it reconnects, the members do not know its last transaction, and send the whole content.
    """
    reached = client.server.index if client.server is not None else None
    table, column = _SCRATCH[database]
    for number in range(reached or index, index + 1):
        txn = Transaction("ovenbird: advance the log past lost entries")
        txn.mutate(table, column, "delete", (KEY,), where=[])
        if number < index:  # only a transaction that changes something becomes an entry
            txn.mutate(table, column, "insert", {KEY: str(number)}, where=[])
        await client.transact(txn)


async def reload_clients(client: Client, database: Database) -> None:
    """Have every client load the whole content again. Raises `OvsdbError`.

    A client of a diverged member knows the cluster's latest transaction, so other members would send it only changes.
    A conversion, even to the same schema, cancels all monitors and clears the members' lists of recent transactions.
    """
    schema = await client.call("get_schema", [database.value], timeout_s=CONVERT_S)
    with suppress(ConnectionLost, DeadlineExceeded):  # it has probably succeeded, and is too costly to repeat
        await client.call("convert", [database.value, schema], timeout_s=CONVERT_S)
