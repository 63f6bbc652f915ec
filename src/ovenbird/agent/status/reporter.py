"""Writes this host's own row in the Node table: its identity, its host report and a heartbeat.

Each write is an entry in a replicated log that is synced to disk, so the row is written only when the report changes or
a heartbeat is due. In a large cluster, a compute host holds a lock in place of most heartbeats (ADR 0038).
"""

import asyncio
import logging
import math
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from types import MappingProxyType

from ovenbird.model.cluster import Host
from ovenbird.model.records.marks import HEARTBEAT_LOCKS_MARK
from ovenbird.model.reports.facts import NO_FACTS, HostFacts
from ovenbird.model.reports.heartbeat import (
    HEARTBEAT_S,
    HEARTBEAT_STALE_S,
    HELD,
    LOCKED_HEARTBEAT_S,
    REPLY_S,
    lock_name,
)
from ovenbird.ovsdb import Client, OvsdbError, Transaction, TransactionError
from ovenbird.plan.objects.rows import row_uuid
from ovenbird.process.procfs import boot_id
from ovenbird.process.task_health import task_health
from ovenbird.process.waiting import wait_event

REPORTER = "reporter"
"""Name of the task that runs the reporter."""
REPORT_FAILED = "report.failed"
WARN_AFTER_REFUSALS = 10
"""The first refusals are expected: a new cluster takes a moment to set up the hosts' permissions."""
POLL_S, COMPUTE_POLL_S = 1.0, 2.5
STARTUP_POLL_S = 0.25
"""While a host starts, its state changes quickly and other hosts are waiting for it."""
STARTUP_S = 30.0
MIN_INTERVAL_S = 0.1
"""Minimum time between two polls. It batches simultaneous changes without delaying a single one."""

_log = logging.getLogger(__name__)


class Reporter:
    """Reports the state of one host."""

    def __init__(
        self,
        host: Host,
        client: Client,
        gather: Callable[[], Awaitable[HostFacts]],
        *,
        news: asyncio.Event | None = None,
        marks: Mapping[str, str] = MappingProxyType({}),
    ) -> None:
        """`gather` returns the host report. `news` is set by any task that knows that the report has changed."""
        self._host = host
        self._client = client
        self._gather = gather
        self._news = news or asyncio.Event()
        self._marks = marks
        self._lock = client.lock(lock_name(host.name), timeout_s=REPLY_S)
        self._locked_session: object = None
        self._heartbeat_s = 0
        self._refusals = 0
        """Consecutive refused writes."""
        self._boot_id = boot_id()
        self._latest = 0.0, NO_FACTS
        self._gathering_since_s = math.inf

    def latest(self) -> HostFacts:
        """Return the last report gathered, whether or not it was written; an empty one if it is stale."""
        polled_s, facts = self._latest
        return facts if time.monotonic() - polled_s <= HEARTBEAT_STALE_S else NO_FACTS

    async def run(self) -> None:
        """Gather and write reports until cancelled."""
        await self._report_own_failure()
        watchdog = asyncio.create_task(self._release_if_stuck())
        try:
            await self._report()
        finally:
            watchdog.cancel()
            await self._lock.release()

    async def _release_if_stuck(self) -> None:
        """Give up the lock when heartbeats would stop, because gathering the report hangs."""
        while True:
            await asyncio.sleep(HEARTBEAT_S)
            if self._lock.held and time.monotonic() - self._gathering_since_s > HEARTBEAT_S:
                await self._lock.release()

    async def _report(self) -> None:
        began = time.monotonic()
        written, written_at = "", 0.0
        poll_s = COMPUTE_POLL_S if self._host.is_compute_only else POLL_S
        while True:
            polled = self._gathering_since_s = time.monotonic()
            uses_lock = self._host.is_compute_only and HEARTBEAT_LOCKS_MARK in self._marks
            seen = await self._gather()
            self._gathering_since_s = math.inf
            self._latest, facts = (polled, seen), (replace(seen, heartbeat_locks=HELD) if uses_lock else seen).to_text()
            now = time.monotonic()
            is_due = now - written_at >= (LOCKED_HEARTBEAT_S if uses_lock else HEARTBEAT_S)
            if self._client.connected and (facts != written or is_due or uses_lock != self._has_lock):
                written = ""  # an unconfirmed write may have succeeded, so the row's content is unknown
                try:
                    await self._set_lock(is_wanted=uses_lock)
                    await self._write(facts)
                    written, written_at, self._refusals = facts, now, 0
                except OvsdbError as error:
                    await self._lock.release()
                    self._log_failure(str(error), is_refused=isinstance(error, TransactionError))
            if await wait_event(self._news, poll_s if now - began > STARTUP_S else STARTUP_POLL_S):
                await asyncio.sleep(max(0.0, polled + MIN_INTERVAL_S - time.monotonic()))
            self._news.clear()

    @property
    def _has_lock(self) -> bool:
        """Whether a heartbeat has followed the lock. The client takes it again automatically after a reconnect."""
        return self._lock.held and self._client.session is self._locked_session

    async def _set_lock(self, *, is_wanted: bool) -> None:
        """Take or release the lock. The central hosts queue for it again when they see a new heartbeat."""
        session = self._client.session
        if not is_wanted:
            await self._lock.release()
        elif not self._has_lock:
            await self._lock.steal()
            self._locked_session = session
            if int(time.time()) == self._heartbeat_s:
                await asyncio.sleep(1 - time.time() % 1)

    async def _report_own_failure(self) -> None:
        """If gathering the report keeps failing, report that error. Otherwise the agent would appear to be dead."""
        tasks = task_health.report()
        if REPORTER in tasks and self._client.connected:
            with suppress(OvsdbError):
                await self._write(HostFacts(tasks=tasks, held=None).to_text())

    def _log_failure(self, why: str, *, is_refused: bool) -> None:
        """Log a failed write. Warn once the refusals look permanent, as with a wrong certificate."""
        self._refusals = self._refusals + 1 if is_refused else 0
        level = logging.WARNING if self._refusals == WARN_AFTER_REFUSALS else logging.DEBUG
        _log.log(level, REPORT_FAILED, extra={"host": self._host.name, "error": why})

    async def _write(self, facts: str) -> None:
        """Update the row, or insert it the first time. Its UUID is derived from the name, so retries are harmless."""
        uuid = row_uuid("Node", self._host.name)
        self._heartbeat_s = int(time.time())
        columns = {
            "name": self._host.name,
            "address": self._host.address,
            "roles": frozenset(role.value for role in self._host.roles),
            "physnets": self._host.physnets,
            "boot_id": self._boot_id,
            "heartbeat_s": self._heartbeat_s,
            "facts": facts,
        }
        txn = Transaction("ovenbird agent: heartbeat")
        txn.update("Node", columns, uuid=uuid)
        timeout_s = REPLY_S if self._lock.held else HEARTBEAT_S
        result = await self._client.transact(txn, timeout_s=timeout_s)
        if result.count(0) == 0:
            txn = Transaction("ovenbird agent: first report")
            txn.insert("Node", columns, uuid=uuid)
            await self._client.transact(txn, timeout_s=timeout_s)
