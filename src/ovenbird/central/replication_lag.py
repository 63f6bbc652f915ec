"""Measures how far this host's copies of active-backup databases are behind the active ones, as long as they follow.

Each second it looks at a number in the active database that only grows, and how soon the copy has it. Told are whole
seconds in powers of two: agents report what changes.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from contextlib import AsyncExitStack, suppress

from ovenbird.model.cluster import Cluster, Database
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client, OvsdbError, Transaction
from ovenbird.process.keys import tls_of

EVERY_S = 1.0
POLL_S = 0.05
ANSWER_S = 2.0
_COUNTERS = {
    Database.NB: ("NB_Global", "nb_cfg"),
    Database.SB: ("SB_Global", "nb_cfg"),
    Database.OVENBIRD: ("Node", "heartbeat_s"),
}
"""Table and column of a number that never falls; of several rows, their sum."""


class ReplicationLag:
    """One host's; `run` until cancelled."""

    def __init__(self, cluster: Cluster, layout: Layout) -> None:
        self._cluster = cluster
        self._layout = layout
        self.behind_s: Mapping[Database, int] = {}
        """Only of copies that follow."""

    async def run(self) -> None:
        """Measure each database in turn, while another host has the active ones."""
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
            active, copy = [await both.enter_async_context(each) for each in (there, Client(database.value, [here]))]
            while not self._layout.databases_active.exists():
                with suppress(OvsdbError):
                    await self._measure(database, active, copy)
                await asyncio.sleep(EVERY_S)

    async def _measure(self, database: Database, active: Client, copy: Client) -> None:
        wanted, began_s = await _read_counter(database, active), time.monotonic()
        while await _read_counter(database, copy) < wanted:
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
