"""Makes all clients of a database give up entries that the cluster has lost, including clients that are not ours."""

from contextlib import suppress

from ovenbird.model.cluster import Database
from ovenbird.model.records.marks import SCRATCH_MARK, TABLE
from ovenbird.ovsdb import Client, ConnectionLost, DeadlineExceeded, Schema, Transaction

KEY = "ovenbird-resynchronizing"
CONVERT_S = 300.0
_SCRATCH = {
    Database.NB: ("NB_Global", "external_ids", KEY),
    Database.SB: ("SB_Global", "external_ids", KEY),
    Database.OVENBIRD: ("Cluster", "marks", SCRATCH_MARK),
}


def write_scratch(txn: Transaction, schema: Schema, database: Database, value: str) -> None:
    """Add operations that store a value that nobody reads. An empty value deletes the stored value."""
    table, column, key = _SCRATCH[database]
    if database is Database.OVENBIRD and TABLE in schema.tables:  # no agent monitors this row
        txn.delete(TABLE, where=[("key", "==", key)])
        if value:
            txn.insert(TABLE, {"key": key, "value": value})
        return
    txn.mutate(table, column, "delete", (key,), where=[])
    if value:
        txn.mutate(table, column, "insert", {key: value}, where=[])


async def advance_past(client: Client, database: Database, index: int) -> None:
    """Write entries until the log has passed an index. Raises `OvsdbError`.

    A client rejects every member whose index is lower than one that it has seen (ovsdb(7), "Clustered Database Service
    Model"). When it reconnects, the members do not know its last transaction, and send the whole content.
    """
    reached = client.server.index if client.server is not None else None
    schema = client.schema
    for number in range(reached or index, index + 1):
        txn = Transaction("ovenbird: advance the log past lost entries")
        # Only a transaction that changes something becomes an entry.
        write_scratch(txn, schema, database, str(number) if number < index else "")
        await client.transact(txn)


async def reload_clients(client: Client, database: Database) -> None:
    """Have every client load the whole content again. Raises `OvsdbError`.

    A client of a diverged member knows the cluster's latest transaction, so other members would send it only changes.
    A conversion, even to the same schema, cancels all monitors and clears the members' lists of recent transactions.
    """
    schema = await client.call("get_schema", [database.value], timeout_s=CONVERT_S)
    with suppress(ConnectionLost, DeadlineExceeded):  # it has probably succeeded, and is too costly to repeat
        await client.call("convert", [database.value, schema], timeout_s=CONVERT_S)
