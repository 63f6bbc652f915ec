"""The clients that a central host admits. A local copy keeps them connected while the Ovenbird database is down."""

import json
from collections.abc import Mapping
from contextlib import suppress

from ovenbird.model.cluster import Database
from ovenbird.model.layout import Layout
from ovenbird.model.records.clients import PORTS, DatabaseClient, read_clients
from ovenbird.model.records.marks import CLIENT_MARK, UUID_MARK
from ovenbird.model.untrusted_json import read_object
from ovenbird.ovsdb import Client, Transaction
from ovenbird.process.atomic_file import write_atomically
from ovenbird.process.system.cluster_uuid import read_cluster_uuid

GLOBAL_TABLES = {Database.NB: "NB_Global", Database.SB: "SB_Global"}
TIMEOUT_S = 5.0


class KnownClients:
    """The clients as this host saw them last."""

    def __init__(self, layout: Layout) -> None:
        self._file = layout.clients_file
        self._stored: dict[str, str] = {}
        with suppress(OSError, ValueError):
            found = {key: str(text) for key, text in read_object(self._file.read_text()).items()}
            self._stored = found if found.get(UUID_MARK) == read_cluster_uuid(layout) else {}

    def current(self, marks: Mapping[str, str]) -> tuple[DatabaseClient, ...]:
        """Return the clients in the marks, or those in the copy until the marks have been read."""
        if UUID_MARK not in marks:
            return read_clients(self._stored)
        found = {key: text for key, text in marks.items() if key.startswith(CLIENT_MARK)}
        found |= {UUID_MARK: marks[UUID_MARK]} if found else {}
        if found != self._stored:
            with suppress(OSError):  # a full disk must not lock anyone out; the next call retries
                write_atomically(self._file, json.dumps(found))
                self._stored = found
        return read_clients(found)


def connections_remote(database: Database) -> str:
    """Return the remote that makes a server listen as its database's `Connection` table says (ovsdb-server(1))."""
    return f"db:{database.value},{GLOBAL_TABLES[database]},connections"


async def set_connection(layout: Layout, database: Database, probe_ms: int) -> bool:
    """Make the clients' listener the only row of `Connection`, or delete it if `probe_ms` is 0. Raises `OvsdbError`.

    This is for active-backup servers, which can have no private database: it would be replicated. Returns False while
    ovn-northd has not created the global row.
    """
    table, wanted = GLOBAL_TABLES[database], {"target": f"pssl:{PORTS[database]}", "inactivity_probe": probe_ms}
    async with Client(database.value, [f"unix:{layout.database_run(database)}.sock"]) as client:
        await client.wait_connected(timeout_s=TIMEOUT_S)
        query = Transaction()
        query.select(table, columns=["connections"])
        query.select("Connection", columns=list(wanted))
        found = await client.transact(query, timeout_s=TIMEOUT_S)
        there = [{column: row[column] for column in wanted} for row in found.rows(1)]
        if found.rows(0) and there != ([wanted] if probe_ms else []):
            txn = Transaction("ovenbird: the listener for clients")
            rows = frozenset({txn.insert("Connection", wanted)} if probe_ms else ())
            txn.update(table, {"connections": rows}, where=[])
            await client.transact(txn, timeout_s=TIMEOUT_S)
        return bool(found.rows(0))
