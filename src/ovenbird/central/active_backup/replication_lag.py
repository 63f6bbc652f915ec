"""Measures the replication lag of this host's active-backup replicas.

Every second it reads a monotonic counter in the active database and times how long the replica takes to reach it. The
lag is rounded down to a power of two in seconds, because every change of a host report is a database write.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from contextlib import AsyncExitStack, suppress

from ovenbird.model.cluster import Cluster, Database
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client, OvsdbError, Transaction
from ovenbird.process.system.keys import tls_of

EVERY_S = 1.0
POLL_S = 0.05
ANSWER_S = 2.0
_COUNTERS = {
    Database.NB: ("NB_Global", "nb_cfg"),
    Database.SB: ("SB_Global", "nb_cfg"),
    Database.OVENBIRD: ("Node", "heartbeat_s"),
}
"""Table and column of a counter that never decreases. The values of several rows are summed."""


class ReplicationLag:
    """Measures the lag on one host. Call `run`."""

    def __init__(self, cluster: Cluster, layout: Layout) -> None:
        self._cluster = cluster
        self._layout = layout
        self.behind_s: Mapping[Database, int] = {}
        """Lag by database. Empty on the active host."""

    async def run(self) -> None:
        """Measure all databases while another host is active, until cancelled."""
        while True:
            if self._layout.databases_active.exists():
                self.behind_s = {}
                await asyncio.sleep(EVERY_S)
                continue
            async with asyncio.TaskGroup() as group:
                for database in Database:
                    group.create_task(self._follow(database))

    async def _follow(self, database: Database) -> None:
        here = f"unix:{self._layout.database_run(database)}.sock"
        async with AsyncExitStack() as both:
            there = Client(database.value, self._cluster.remotes(database), tls=tls_of(self._cluster))
            active, replica = [await both.enter_async_context(each) for each in (there, Client(database.value, [here]))]
            while not self._layout.databases_active.exists():
                with suppress(OvsdbError):
                    await self._measure(database, active, replica)
                await asyncio.sleep(EVERY_S)

    async def _measure(self, database: Database, active: Client, replica: Client) -> None:
        wanted, began_s = await _read_counter(database, active), time.monotonic()
        while await _read_counter(database, replica) < wanted:
            if self._layout.databases_active.exists():
                return
            self._record(database, time.monotonic() - began_s)
            await asyncio.sleep(POLL_S)
        self._record(database, time.monotonic() - began_s)

    def _record(self, database: Database, seconds: float) -> None:
        self.behind_s = {**self.behind_s, database: 1 << int(seconds).bit_length() - 1 if seconds >= 1 else 0}


async def _read_counter(database: Database, client: Client) -> int:
    table, column = _COUNTERS[database]
    txn = Transaction()
    txn.select(table, where=(), columns=[column])
    return sum(int(row[column]) for row in (await client.transact(txn, timeout_s=ANSWER_S)).rows(0))
