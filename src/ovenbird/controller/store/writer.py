"""Writes to the Ovenbird database with optimistic concurrency: one transaction at a time, each at most once.

A proposal is built from the latest local state and commits only if that state is still current (`wait`). Otherwise it
is rebuilt. If the connection is lost, the outcome is determined from the state: each transaction stores a unique write
ID (its "mark").

Rejections are checked in the same way. A clustered server reruns a transaction if the entry is not committed within two
election timers, or if it loses leadership. The second run may then be rejected because the first one succeeded.

A validation error or an "unchanged" result depends on the local state, which may lack a change that another host has
just confirmed. The state therefore catches up with the server before such a result is returned.

The writer must never retry without checking the outcome, nor report a success that it has not seen confirmed.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Protocol
from uuid import uuid4

from ovenbird.controller.events import APPLY_OUTCOME_RESOLVED, Events
from ovenbird.controller.store.event_log import ChangeSummary
from ovenbird.controller.store.fence import is_transient
from ovenbird.controller.store.state import DeclaredState
from ovenbird.model.errors import Bug, OvenbirdError, Timeout, Unavailable
from ovenbird.ovsdb import (
    BulkLoad,
    Client,
    ConnectionLost,
    DeadlineExceeded,
    NotConnected,
    OvsdbError,
    Transaction,
    TransactionError,
    WaitFailed,
)
from ovenbird.plan.databases.lineage import Lineage
from ovenbird.plan.databases.terms import Copy

WRITE_TIMEOUT_S = 10.0
ROW_S = 0.002
"""Added to the deadline for each row written."""
CONFLICT_WAIT_S = 0.5
"""After a conflict, how long to wait for the conflicting change to arrive before retrying anyway."""
BULK_OBJECTS = 500
"""With this many objects or more, a garbage collection during the change would take 0.1 s and free nothing."""
READ_BACK_S = 2.0
"""How long a writer waits for its own change to appear in the local state before it returns."""

unacknowledged: ContextVar[list[Lineage] | None] = ContextVar("unacknowledged", default=None)
"""With active-backup databases, the lineages that end with the current request's writes."""


@dataclass(frozen=True, slots=True)
class Proposal[T]:
    """A change that was validated against a particular state."""

    outcome: T
    """The result to return once the change is committed."""
    txn: Transaction | None
    """None if there is nothing to write."""
    is_applied: Callable[[], bool] = lambda: True
    """Whether the state reflects this proposal. Another host may have made the same change; see `WriteTarget.mark`."""
    rows: int = 0
    summary: ChangeSummary | None = None
    """The event log entry. If None, the transaction's comment is used."""
    is_final: bool = True
    """False for an idempotent preparatory step. After it is committed, the writer asks for a new proposal."""


class WriteTarget(Protocol):
    """The store that a writer writes to."""

    client: Client
    state: DeclaredState
    events: Events

    @property
    def revision(self) -> int:
        """Revision of the latest known state."""

    @property
    def mark(self) -> str:
        """ID of this host's latest write according to the state."""

    @property
    def copy(self) -> Copy | None:
        """The position of the active-backup database; None with Raft."""

    def sign(self, txn: Transaction, mark: str, summary: ChangeSummary) -> None:
        """Add a write ID and an event log entry to a transaction."""

    async def ready(self, timeout_s: float) -> None:
        """Wait until the state is in sync."""

    async def wait_for(self, condition: Callable[[], bool], *, timeout_s: float) -> None:
        """Wait until a condition on the state holds. Raises TimeoutError."""

    async def catch_up(self, *, timeout_s: float) -> None:
        """Wait until the state includes everything committed before the call. Raises OvsdbError."""


class Writer:
    """Serializes the writes of one process, so that they do not conflict with each other."""

    def __init__(self, target: WriteTarget) -> None:
        self._target = target
        self._turn = asyncio.Lock()

    async def write[T](
        self,
        propose: Callable[[], Awaitable[Proposal[T]]],
        *,
        timeout_s: float,
        objects: int = 0,
        dry_run: bool = False,
    ) -> T:
        """Commit the proposal that `propose` makes from the latest state. Its exceptions propagate to the caller.

        Unavailable means that nothing was written. Timeout says whether something may have been written. A dry run
        writes nothing, and so delays no other change.
        """
        async with contextlib.nullcontext() if dry_run else self._own_turn(timeout_s):
            load = BulkLoad()
            if objects >= BULK_OBJECTS:
                load.begin()
            try:
                outcome = await _Attempt(
                    self._target, propose, timeout_s, catches_up=dry_run or objects >= BULK_OBJECTS
                ).run()
            finally:
                load.end()
            if (written := unacknowledged.get()) is not None and (copy := self._target.copy) is not None:
                written.append(copy.lineage)
            return outcome

    @contextlib.asynccontextmanager
    async def _own_turn(self, timeout_s: float) -> AsyncIterator[None]:
        try:
            async with asyncio.timeout(timeout_s):
                await self._turn.acquire()
        except TimeoutError:
            raise Timeout(
                "another change is still being written", hint="nothing was changed; try again", code="busy"
            ) from None
        try:
            yield
        finally:
            self._turn.release()


class _Attempt[T]:
    """One write, from its first proposal to its result."""

    def __init__(
        self, target: WriteTarget, propose: Callable[[], Awaitable[Proposal[T]]], timeout_s: float, *, catches_up: bool
    ) -> None:
        self._target = target
        self._catches_up = catches_up
        """Whether to catch up with the server before the first proposal."""
        self._propose = propose
        self._clock = asyncio.get_running_loop().time
        self._timeout_s = timeout_s
        self._deadline_s = self._clock() + timeout_s
        self._open: dict[str, Proposal[T]] = {}
        """Proposals that were sent and may have been committed, by write ID."""
        self._caught_up = False
        """Whether the state has caught up with the server since this write began."""
        self._conflicts = 0
        self._last_error = ""

    async def run(self) -> T:
        while True:
            await self._ready()
            if (committed := self._committed()) is not None:
                self._target.events.emit(APPLY_OUTCOME_RESOLVED, revision=self._target.revision)
                return committed.outcome
            version = self._target.state.version
            # Reports of hosts arrive during a long validation, which would then have to be repeated.
            if self._catches_up and not self._caught_up and not await self._is_newest(version):
                continue
            try:
                proposal = await self._make_proposal()
            except OvenbirdError:
                if await self._is_newest(version):
                    raise
                continue
            if proposal.txn is None:
                if await self._is_newest(version):
                    return proposal.outcome
                continue
            if await self._send(proposal, proposal.txn):
                # Wait, so that the next local writer starts from this change and the caller can read its own write.
                with contextlib.suppress(TimeoutError):
                    await self._target.wait_for(proposal.is_applied, timeout_s=READ_BACK_S + ROW_S * proposal.rows)
                if proposal.is_final:
                    return proposal.outcome

    async def _make_proposal(self) -> Proposal[T]:
        began_s = self._clock()
        try:
            return await self._propose()
        finally:
            self._deadline_s += self._clock() - began_s  # validation time does not count toward the timeout

    @property
    def _left_s(self) -> float:
        return self._deadline_s - self._clock()

    async def _ready(self) -> None:
        if self._left_s <= 0:
            raise self._timeout_error()
        try:
            await self._target.ready(self._left_s)
        except Unavailable as error:
            raise (self._timeout_error(error) if self._open else error) from None

    def _committed(self) -> Proposal[T] | None:
        """Return the unconfirmed proposal that the state shows to be committed, if any."""
        return self._open.get(self._target.mark)

    async def _is_newest(self, version: int) -> bool:
        """Whether a result computed from this version of the state is still valid."""
        if self._caught_up and not self._open:
            return True
        try:
            await self._target.catch_up(timeout_s=max(0.1, self._left_s))
        except OvsdbError as error:
            self._last_error = str(error)
            return False
        self._caught_up = True
        return self._target.state.version == version

    async def _send(self, proposal: Proposal[T], txn: Transaction) -> bool:
        """Send the transaction once, and return whether it was confirmed."""
        before, mark = self._target.state.version, uuid4().hex
        session = self._target.client.session
        if proposal.is_final:
            self._target.sign(txn, mark, proposal.summary or ChangeSummary(text=txn.purpose))
        # The processing time of a large change does not count against the time for finding a server.
        self._deadline_s += ROW_S * proposal.rows
        try:
            await self._target.client.transact(txn, timeout_s=max(0.1, self._left_s))
        except TransactionError as error:
            if not is_transient(error):
                return await self._handle_rejection(proposal, mark, error)
            # After "lost leadership" or a similar error, the next leader may still commit the entry.
            self._mark_unconfirmed(proposal, mark, error)
        except (ConnectionLost, DeadlineExceeded) as error:
            self._mark_unconfirmed(proposal, mark, error)
        except NotConnected as error:
            self._last_error = str(error)
        except OvsdbError as error:
            raise Bug("a change does not match the database schema", evidence=str(error)) from error
        else:
            return not proposal.is_final or await self._is_in_lineage(proposal, mark)
        return await self._wait_for_update(before, session)

    async def _is_in_lineage(self, proposal: Proposal[T], mark: str) -> bool:
        """Wait until the lineage of an active-backup database has a committed write. A failover may come first."""
        if self._target.copy is None:
            return True
        try:
            await self._target.wait_for(
                lambda: self._target.mark == mark, timeout_s=READ_BACK_S + ROW_S * proposal.rows
            )
        except TimeoutError:
            self._open[mark] = proposal
            return False
        return True

    async def _handle_rejection(self, proposal: Proposal[T], mark: str, error: TransactionError) -> bool:
        """Check whether a rejected transaction was committed anyway. Always returns False: it was not confirmed."""
        self._last_error = str(error)
        self._mark_unconfirmed(proposal, mark, error)
        try:
            await self._target.catch_up(timeout_s=max(0.1, self._left_s))
        except OvsdbError:
            return False  # the outcome is determined once the state is in sync again
        if self._committed() is not None:
            return False
        self._open.pop(mark, None)
        if error.tag == "I/O error":
            raise Unavailable(
                "the active database server cannot write its file; nothing was changed",
                code="cannot_write",
                evidence=error.details,
                hint="run `ovenbird status` to find its host, and free some space or repair the disk there",
            ) from error
        if not isinstance(error, WaitFailed):
            raise Bug(
                "the database rejected a change that had passed validation",
                evidence=str(error),
                hint="nothing was changed; report this bug with the evidence: `ovenbird docs support-bundle` says how",
            ) from error
        self._conflicts += 1
        return False

    def _mark_unconfirmed(self, proposal: Proposal[T], mark: str, error: OvsdbError) -> None:
        self._last_error = str(error)
        if proposal.is_final:
            self._open[mark] = proposal

    async def _wait_for_update(self, before: int, session: object) -> bool:
        """Wait briefly for a change of the state or the connection. Always returns False: nothing was confirmed."""
        target = self._target
        with contextlib.suppress(TimeoutError):
            await target.wait_for(
                lambda: target.state.version != before or target.client.session is not session,
                timeout_s=min(CONFLICT_WAIT_S, max(0.0, self._left_s)),
            )
        return False

    def _timeout_error(self, error: OvenbirdError | None = None) -> OvenbirdError:
        evidence = "; ".join(text for text in (self._last_error, error.evidence if error else "") if text)
        if self._open:
            return Timeout(
                f"no confirmation within {self._timeout_s:.0f} s: the change may or may not have been applied",
                code="outcome_unknown",
                evidence=evidence,
                hint="apply it again; objects that were already applied stay unchanged",
            )
        return Timeout(
            f"the change was not written within {self._timeout_s:.0f} s, after {self._conflicts} conflicts with "
            "other changes",
            code="conflict",
            evidence=evidence,
            hint="nothing was changed; try again",
        )
