"""Unpacks batches into one Object row per object (`ovenbird.controller.store.batches`).

The active controller unpacks a batch as soon as NB contains the change. Any writer that comes earlier unpacks it first.
Unpacking is one transaction that requires the batch to exist and deletes it, without changing the desired state. It
therefore happens exactly once, even if several writers or a deposed controller try.
"""

import asyncio
import time
from typing import Protocol

from ovenbird.controller.events import BATCH_UNPACKED, Events
from ovenbird.controller.store.batches import Batch, Operation
from ovenbird.controller.store.records import object_uuid
from ovenbird.controller.store.state import DeclaredState
from ovenbird.controller.store.writer import ROW_S, Proposal
from ovenbird.model.errors import OvenbirdError, Refused
from ovenbird.model.objects.kinds import Key
from ovenbird.ovsdb import Transaction

NB_FIRST_S = 2.0
"""Unpacking waits for the NB write for up to this long, plus `ROW_S` per object, to leave it the servers' time."""
POLL_S = 0.02
RETRY_S = 0.5


class BatchStore(Protocol):
    """The part of the store that unpacking needs."""

    state: DeclaredState

    async def unpack(self) -> None:
        """Unpack the oldest batch."""


class Leader(Protocol):
    """The part of the election that unpacking needs."""

    @property
    def is_leader(self) -> bool:
        """Whether this process is the active controller."""

    @property
    def committed_revision(self) -> int:
        """The revision of the desired state that NB contains."""


class Unpacking:
    """The active controller's unpacking task. It is idle while there are no batches."""

    def __init__(self, store: BatchStore, leader: Leader, events: Events) -> None:
        self._store = store
        self._leader = leader
        self._events = events
        self._woken = asyncio.Event()

    def wake(self) -> None:
        """Wake the task if there is a batch. Does not block."""
        if self._store.state.batches:
            self._woken.set()

    async def run(self) -> None:
        """Unpack batches until cancelled."""
        while True:
            if not self._store.state.batches:
                self._woken.clear()
                await self._woken.wait()
            elif await self._is_due():
                try:
                    await self._unpack_all()
                except OvenbirdError:
                    await asyncio.sleep(RETRY_S)  # the database is not writable, which is reported elsewhere

    async def _is_due(self) -> bool:
        """Wait until NB contains the batches or the delay has passed. Return False if no batch is left to unpack."""
        batches = self._store.state.batches
        objects = sum(len(batch.entries) for batch in batches)
        revision = max(batch.revision for batch in batches)
        until_s = time.monotonic() + NB_FIRST_S + ROW_S * objects
        while self._store.state.batches:
            leads = self._leader.is_leader
            if leads and (self._leader.committed_revision >= revision or time.monotonic() > until_s):
                return True
            await asyncio.sleep(POLL_S)
        return False

    async def _unpack_all(self) -> None:
        began_s, objects, revision = time.monotonic(), 0, 0
        while self._store.state.batches and self._leader.is_leader:
            batch = next(iter(self._store.state.batches))
            await self._store.unpack()
            objects, revision = objects + len(batch.entries), batch.revision
        took_ms = round(1000 * (time.monotonic() - began_s))
        self._events.emit(BATCH_UNPACKED, revision=revision, objects=objects, took_ms=took_ms)


def unpack_first[T](
    state: DeclaredState, outcome: T, key: Key | None = None, *, is_final: bool = False
) -> Proposal[T] | None:
    """Propose to unpack a batch before another write. Return None if there is no batch, or none contains `key`.

    Raises Refused if a batch is unreadable, because the desired state is then unknown.
    """
    if unreadable := sorted(str(each) for each in state.unreadable if each.kind == "Batch"):
        raise Refused(
            "this version of Ovenbird cannot read a stored change",
            code="unreadable_batch",
            subject=unreadable[0],
            evidence="; ".join(f"{each}: {state.unreadable[Key(*each.split('/', 1))]}" for each in unreadable),
            hint="a newer version wrote it; upgrade this host",
        )
    if not state.batches or (key is not None and key not in state.batches):
        return None
    batch = next(iter(state.batches))
    return Proposal(
        outcome,
        unpack(batch),
        lambda: batch.id not in state.live.batches.ids,
        rows=len(batch.entries),
        is_final=is_final,
    )


def unpack(batch: Batch) -> Transaction:
    """Return the transaction that writes a batch's Object rows and deletes the batch, if it still exists."""
    revision, part = batch.id
    txn = Transaction(f"unpack part {part} of revision {revision}")
    txn.wait_exists("Batch", uuid=batch.uuid)
    for entry in batch.entries:
        uuid = object_uuid(entry.key)
        match entry.operation:
            case Operation.INSERT:
                txn.insert("Object", entry.row(revision), uuid=uuid)
            case Operation.UPDATE:
                txn.update("Object", entry.row(revision), uuid=uuid)
            case Operation.DELETE:
                txn.delete("Object", uuid=uuid)
    txn.delete("Batch", uuid=batch.uuid)
    return txn
