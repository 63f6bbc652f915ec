"""Reads the position of this host's three copies, and stores terms and standbys in the active Ovenbird database."""

import asyncio
import json
from collections.abc import Collection
from contextlib import AsyncExitStack
from dataclasses import asdict
from uuid import uuid4

from ovenbird.model.cluster import Database
from ovenbird.model.layout import Layout
from ovenbird.model.records.marks import SCRATCH_MARK
from ovenbird.model.records.marks import TABLE as RECORDS
from ovenbird.ovsdb import Backoff, Client, Replica, Transaction
from ovenbird.plan.databases.terms import HANDOVER_KEY, STANDBYS, TERMS, Copy, NbPosition, StoredTerm, read_copy
from ovenbird.plan.election.leadership import BEAT, CONTROL_TABLE, CONTROL_UUID

ANSWER_S = 2.0
FAST_BACKOFF = Backoff(cap_ms=500)
"""Changes are acknowledged only while these connections are up."""
GLOBALS = {Database.NB: "NB_Global", Database.SB: "SB_Global"}


class LocalCopies:
    """The local databases, through their Unix sockets. Methods that query them raise `OvsdbError`."""

    def __init__(self, host: str, layout: Layout) -> None:
        self._host = host
        self.clients = {
            database: Client(database.value, [f"unix:{layout.database_run(database)}.sock"], backoff=FAST_BACKOFF)
            for database in Database
        }
        tables = {"Cluster": ["revision"], TERMS: None, STANDBYS: None, RECORDS: ["value"]}
        self.replica = Replica(self.clients[Database.OVENBIRD], tables, where={RECORDS: [("key", "==", SCRATCH_MARK)]})
        self._next_term = (0, "")
        """The number and the ID of the next term that this host would begin."""

    async def run(self) -> None:
        """Keep the connections up until cancelled."""
        async with AsyncExitStack() as stack:
            for client in self.clients.values():
                await stack.enter_async_context(client)
            await stack.enter_async_context(self.replica)
            await asyncio.Event().wait()

    @property
    def copy(self) -> Copy | None:
        """The copy of the Ovenbird database as it was last seen; None until its server has responded."""
        if not self.replica.version:
            return None
        revision = max((row["revision"] for row in self.replica.table("Cluster").values()), default=0)
        return read_copy(revision, self.replica.table(TERMS), self.replica.table(STANDBYS).values())

    @property
    def handover(self) -> str:
        """The marker that the OCF agent has written to the Ovenbird database before a planned switchover."""
        return next((str(row["value"]) for row in self.replica.table(RECORDS).values()), "")

    async def has_handover(self, marker: str) -> bool:
        """Whether NB and SB have that marker too."""
        found = await asyncio.gather(*map(self._handovers, GLOBALS))
        return all(value == marker for values in found for value in values)

    async def _handovers(self, database: Database) -> list[str]:
        txn = Transaction()
        txn.select(GLOBALS[database], columns=["external_ids"])
        rows = (await self.clients[database].transact(txn, timeout_s=ANSWER_S)).rows(0)
        return [row["external_ids"].get(HANDOVER_KEY, "") for row in rows]

    async def nb_position(self) -> NbPosition:
        """Return the position of NB."""
        beat, handovers = await asyncio.gather(nb_beat(self.clients[Database.NB]), self._handovers(Database.NB))
        return NbPosition(beat=beat, handover="".join(handovers))

    def next_term(self, number: int, nb: NbPosition) -> StoredTerm:
        """Return the term that this host would begin now."""
        if self._next_term[0] != number:
            self._next_term = number, str(uuid4())
        return (self.copy or Copy()).next_term(self._next_term[1], number, self._host, nb)

    def beginning(self, term: StoredTerm) -> Transaction:
        """Return the transaction that begins a term. It is empty if the schema has no terms."""
        txn, copy = Transaction(f"{self._host} begins term {term.number}"), self.copy
        if copy is None or not self.replica.has(TERMS):
            return txn
        txn.delete(TERMS, where=[("_uuid", "!=", kept.id) for kept in copy.kept_terms(term.number)])
        txn.update(TERMS, {"is_current": False, "standbys": {}}, where=[("is_current", "==", True)])
        txn.delete(STANDBYS, where=[])
        txn.insert(TERMS, _columns(term), uuid=term.id)
        txn.commit_durably()
        return txn

    def as_text(self, txn: Transaction) -> str:
        """Return a transaction as the argument of `ovsdb-client transact`."""
        return json.dumps([Database.OVENBIRD.value, *txn.operations(self.clients[Database.OVENBIRD].schema)])

    async def store_term(self, number: int) -> None:
        """Begin a term in the active database, if its schema has terms."""
        if self.replica.has(TERMS):
            await self._commit(self.beginning(self.next_term(number, await self.nb_position())))

    async def list_standbys(self, hosts: Collection[str]) -> None:
        """Change the standbys of the current term in the active database."""
        copy = self.copy
        if copy is None or copy.term is None:
            return
        standbys = {host: copy.term.standbys.get(host, copy.position + 1) for host in hosts}
        txn = Transaction(f"standbys: {', '.join(sorted(hosts)) or 'none'}")
        txn.update(TERMS, {"standbys": standbys}, uuid=copy.term.id)
        txn.mutate(TERMS, "changes", "+=", 1, uuid=copy.term.id)
        txn.commit_durably()
        await self._commit(txn)

    async def _commit(self, txn: Transaction) -> None:
        await self.clients[Database.OVENBIRD].transact(txn, timeout_s=ANSWER_S)


def _columns(term: StoredTerm) -> dict[str, object]:
    columns = {name: value for name, value in asdict(term).items() if name not in ("id", "nb")}
    return {**columns, "nb_beat": term.nb.beat, "nb_handover": term.nb.handover, "is_current": True}


async def nb_beat(client: Client) -> int:
    """Return the active controller's beat in a copy of NB, or 0. Raises `OvsdbError`."""
    txn = Transaction()
    txn.select(CONTROL_TABLE, where=[("_uuid", "==", CONTROL_UUID)], columns=["external_ids"])
    beats = (row["external_ids"].get(BEAT, "") for row in (await client.transact(txn, timeout_s=ANSWER_S)).rows(0))
    return next((int(beat) for beat in beats if beat.isdecimal()), 0)
