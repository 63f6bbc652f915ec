"""Shows by the data that a standby's replicas keep up, and confirms that to the active host.

A server says that it replicates even after its connection is gone, so its word is not enough.
"""

import asyncio
import math
import time
from collections.abc import Collection, Mapping
from contextlib import AsyncExitStack, suppress
from dataclasses import asdict
from functools import partial

from ovenbird.central.active_backup.copies import ANSWER_S, FAST_BACKOFF, GLOBALS, LocalCopies, nb_beat
from ovenbird.central.active_backup.server import Server
from ovenbird.model.cluster import Cluster, Database
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client, OvsdbError, Transaction
from ovenbird.plan.databases.terms import STANDBYS, TERMS, Confirmation
from ovenbird.process.system.keys import tls_of
from ovenbird.process.tasks import first_of

EVERY_S = 1.0
BEAT_S = 2.0
RECEIVING_S = 3.0
MAX_LAG_S = 8.0
POLL_S = 0.05
LAST_CONFIRMATION_S = 0.5
_COUNTERS = {
    **{database: ((table, "nb_cfg"),) for database, table in GLOBALS.items()},
    Database.OVENBIRD: (("Node", "heartbeat_s"), ("Cluster", "revision"), (TERMS, "changes"), (STANDBYS, "beat")),
}
"""Tables and columns whose sums grow. NB also has the controller's beat."""


class Standby:
    """The tasks of a host while another one is active. Call `run`.

    Every second it reads counters in each active database, and times how long the replica takes to reach them.
    """

    def __init__(
        self, cluster: Cluster, host: str, layout: Layout, copies: LocalCopies, servers: Collection[Server]
    ) -> None:
        self._cluster = cluster
        self._host = host
        self._layout = layout
        self._copies = copies
        self._servers = servers
        self.behind_s: Mapping[Database, int] = {}
        """The lag by database, rounded down to a power of two, because each change of a host report is a write."""
        self._reached_s = dict.fromkeys(Database, -math.inf)
        """When the active database had what each replica is known to have."""
        self._beat = 0
        self._confirmed: Confirmation | None = None

    @property
    def is_receiving(self) -> bool:
        """Whether the replicas have just been seen to catch up."""
        return time.monotonic() - min(self._reached_s.values()) < RECEIVING_S

    async def replicates(self) -> bool:
        """Whether all servers say that they replicate."""
        try:
            return all(await asyncio.gather(*(server.replicates() for server in self._servers)))
        except OvsdbError, OSError:
            return False

    async def run(self) -> None:
        """Measure and confirm whenever this host is not active, until cancelled."""
        while True:
            await self._wait_until_active(is_active=False)
            async with AsyncExitStack() as stack:
                active = {database: await stack.enter_async_context(self._client(database)) for database in Database}
                ovenbird = active[Database.OVENBIRD]
                measurements = (self._keep_measuring(database, client) for database, client in active.items())
                try:
                    promoted = self._wait_until_active(is_active=True)
                    await first_of(
                        promoted, self._keep_confirming(ovenbird), self._keep_beating(ovenbird), *measurements
                    )
                except asyncio.CancelledError:  # a change of the configuration restarts the agent, and waits for this
                    await self._confirm(ovenbird, LAST_CONFIRMATION_S)
                    raise
            self.behind_s = {}

    def _client(self, database: Database) -> Client:
        remotes = self._cluster.central_remotes(database)
        return Client(database.value, remotes, tls=tls_of(self._cluster), backoff=FAST_BACKOFF)

    async def _wait_until_active(self, *, is_active: bool) -> None:
        while self._layout.databases_active.exists() != is_active:
            await asyncio.sleep(EVERY_S / 4)

    async def _keep_confirming(self, active: Client) -> None:
        async for _ in self._copies.replica.changes():
            await self._confirm(active)

    async def _keep_beating(self, active: Client) -> None:
        """Advance the beat when all replicas have caught up, and repeat a confirmation that has failed."""
        beaten_s = -math.inf
        while True:
            now_s = time.monotonic()
            has_caught_up = min(self._reached_s.values()) > max(beaten_s, now_s - MAX_LAG_S)
            if has_caught_up and now_s - beaten_s >= BEAT_S and await self.replicates():
                copy = self._copies.copy
                stored = copy.confirmations.get(self._host) if copy else None
                self._beat, beaten_s = max(self._beat, stored.beat if stored else 0) + 1, now_s
            await self._confirm(active)
            await asyncio.sleep(EVERY_S / 4)

    async def _confirm(self, active: Client, timeout_s: float = ANSWER_S) -> None:
        copy = self._copies.copy
        confirmation = copy.confirmation(self._host, self._beat) if copy else None
        if confirmation is None or confirmation == self._confirmed or not active.connected:
            return
        # The columns are ephemeral, so an update is not written to the file, and works while the disk is full.
        update, insert = Transaction(), Transaction()
        update.update(STANDBYS, asdict(confirmation), where=[("host", "==", self._host)])
        insert.insert(STANDBYS, {"host": self._host, **asdict(confirmation)})
        with suppress(OvsdbError):
            if not (await active.transact(update, timeout_s=timeout_s)).count(0):
                await active.transact(insert, timeout_s=timeout_s)
            self._confirmed = confirmation

    async def _keep_measuring(self, database: Database, active: Client) -> None:
        while True:
            with suppress(OvsdbError):
                await self._measure(database, active)
            await asyncio.sleep(EVERY_S if active.connected else POLL_S)

    async def _measure(self, database: Database, active: Client) -> None:
        read = partial(_read_counters, database)
        began_s, wanted = time.monotonic(), await read(active)
        while True:
            found = await read(self._copies.clients[database])
            lag_s = time.monotonic() - began_s
            self.behind_s = {**self.behind_s, database: 1 << int(lag_s).bit_length() - 1 if lag_s >= 1 else 0}
            if all(found.get(name, 0) >= value for name, value in wanted.items()):
                self._reached_s[database] = began_s
                return
            await asyncio.sleep(POLL_S)
            if lag_s >= EVERY_S:  # a counter can go back: with a clock, or when a row is deleted
                now = await read(active)
                wanted = {name: min(value, now.get(name, 0)) for name, value in wanted.items()}


async def _read_counters(database: Database, client: Client) -> dict[str, int]:
    await client.wait_connected(timeout_s=ANSWER_S)
    counters = [(table, column) for table, column in _COUNTERS[database] if table in client.schema.tables]
    txn = Transaction()
    for table, column in counters:
        txn.select(table, columns=[column])
    found = await client.transact(txn, timeout_s=ANSWER_S)
    sums = {table: sum(row[column] for row in found.rows(at)) for at, (table, column) in enumerate(counters)}
    return sums | ({"beat": await nb_beat(client)} if database is Database.NB else {})
