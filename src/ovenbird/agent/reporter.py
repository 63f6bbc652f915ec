"""Writes this host's row of the table Node, and no other: who it is, what it sees, and a heartbeat.

Each write is an entry in a replicated, synced log, so the row is written when the facts changed and otherwise at the
heartbeat's pace.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

from ovenbird.model.cluster import Host
from ovenbird.model.facts import NO_FACTS, HostFacts
from ovenbird.ovsdb import Client, OvsdbError, Transaction, TransactionError
from ovenbird.plan.declared.rows import row_uuid
from ovenbird.plan.raft.peer_reports import FRESH_S
from ovenbird.process.task_health import task_health

REPORTER = "reporter"
"""Name of the task that runs it."""
REPORT_FAILED = "report.failed"
WARN_AFTER_REFUSALS = 10
"""A new cluster says only after a moment what hosts may write."""
HEARTBEAT_S = 5.0
POLL_S = 1.0
STARTUP_POLL_S = 0.25
"""While the host comes up much changes, and others wait for it."""
STARTUP_S = 30.0
MIN_INTERVAL_S = 0.1
"""At least this from one look to the next: several things change at once, but what comes alone is told at once."""
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")

_log = logging.getLogger(__name__)


class Reporter:
    """Reports one host."""

    def __init__(
        self,
        host: Host,
        client: Client,
        look: Callable[[], Awaitable[HostFacts]],
        *,
        news: asyncio.Event | None = None,
    ) -> None:
        """`look` gathers the facts; `news` is set by whoever knows that they changed."""
        self._host = host
        self._client = client
        self._gather = look
        self._news = news or asyncio.Event()
        self._refusals = 0
        """In a row."""
        self._boot_id = BOOT_ID.read_text(encoding="ascii").strip()
        self._latest = 0.0, NO_FACTS

    def latest(self) -> HostFacts:
        """Return what was seen last, reported or not; nothing if that is old."""
        looked_s, facts = self._latest
        return facts if time.monotonic() - looked_s <= FRESH_S else NO_FACTS

    async def run(self) -> None:
        """Look and report until cancelled."""
        began = time.monotonic()
        written, written_at = "", 0.0
        await self._report_own_failure()
        while True:
            looked = time.monotonic()
            seen = await self._gather()
            self._latest, facts = (looked, seen), seen.to_text()
            now = time.monotonic()
            if self._client.connected and (facts != written or now - written_at >= HEARTBEAT_S):
                written = ""  # a write that is not confirmed may have come about: what stands there is not known
                try:
                    await self._write(facts)
                    written, written_at, self._refusals = facts, now, 0
                except OvsdbError as error:
                    self._log_failure(str(error), is_refused=isinstance(error, TransactionError))
            with suppress(TimeoutError):
                async with asyncio.timeout(POLL_S if now - began > STARTUP_S else STARTUP_POLL_S):
                    await self._news.wait()
                await asyncio.sleep(max(0.0, looked + MIN_INTERVAL_S - time.monotonic()))
            self._news.clear()

    async def _report_own_failure(self) -> None:
        """While gathering the facts keeps failing, report that error: silence would look like a dead agent."""
        tasks = task_health.report()
        if REPORTER in tasks and self._client.connected:
            with suppress(OvsdbError):
                await self._write(HostFacts(tasks=tasks, held=None).to_text())

    def _log_failure(self, why: str, *, is_refused: bool) -> None:
        """Log why a report was not written; loudly once it seems that none will be, as with a wrong certificate."""
        self._refusals = self._refusals + 1 if is_refused else 0
        level = logging.WARNING if self._refusals == WARN_AFTER_REFUSALS else logging.DEBUG
        _log.log(level, REPORT_FAILED, extra={"host": self._host.name, "error": why})

    async def _write(self, facts: str) -> None:
        """Update the row, or insert it the first time. Its UUID follows from the name: a repeat is harmless."""
        uuid = row_uuid("Node", self._host.name)
        columns = {
            "name": self._host.name,
            "address": self._host.address,
            "roles": frozenset(role.value for role in self._host.roles),
            "physnets": self._host.physnets,
            "boot_id": self._boot_id,
            "heartbeat_s": int(time.time()),
            "facts": facts,
        }
        txn = Transaction("ovenbird agent: heartbeat")
        txn.update("Node", columns, uuid=uuid)
        result = await self._client.transact(txn, timeout_s=HEARTBEAT_S)
        if result.count(0) == 0:
            txn = Transaction("ovenbird agent: first report")
            txn.insert("Node", columns, uuid=uuid)
            await self._client.transact(txn, timeout_s=HEARTBEAT_S)
