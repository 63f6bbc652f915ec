"""Examines this host's archived database files, resynchronizes the clients, and reports the changes that were lost.

Each step can be repeated, and the archive's record (`central.archives`) says which are left. The connections are new
ones, because this host's other clients may have seen the lost entries, and then reject the cluster as stale.
"""

from __future__ import annotations

import asyncio
import json
import logging
import os
import sys
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from itertools import islice
from pathlib import Path

from ovenbird.central.archives import ArchiveRecord, read_archive_record
from ovenbird.central.peer_reports import CONNECT_TIMEOUT_S, read_peer_reports
from ovenbird.central.raft_log import RaftLog
from ovenbird.central.resynchronization import advance_past, reload_clients
from ovenbird.controller.declared import event_log, history
from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.layout import Layout
from ovenbird.model.lenient_json import from_json, to_json
from ovenbird.model.losses import CHANGES_LOST, Loss, LostChanges
from ovenbird.operations.lost_changes import Question
from ovenbird.ovsdb import Client, OvsdbError, PermissionDenied, Transaction, WaitFailed
from ovenbird.plan.raft.lineage import first_difference, merged, read_lineage
from ovenbird.plan.raft.peer_reports import Reports, recovered_at
from ovenbird.process.command import run
from ovenbird.process.keys import tls_of

CHECK_INTERVAL_S = 2.0
EXAMINE_S = 600.0
MAX_LOGGED = 1000
"""Names in the log. `ovenbird db lost` has all."""

_log = logging.getLogger(__name__)


class Losses:
    """The examination of one host's archives."""

    def __init__(self, cluster: Cluster, host: Host, layout: Layout) -> None:
        self._cluster = cluster
        self._host = host
        self._layout = layout
        self._done: set[Path] = set()

    async def run(self) -> None:
        """Examine each new archive, until cancelled."""
        while True:
            files = set(self._layout.archive_records.glob("*.json")) - self._done
            for error in await asyncio.gather(*map(self._continue, files), return_exceptions=True):
                if error is not None and not isinstance(error, OvsdbError):  # the next check retries those
                    raise error
            await asyncio.sleep(CHECK_INTERVAL_S)

    async def _continue(self, file: Path) -> None:
        record = read_archive_record(file)
        if record is None or record.is_reported:
            self._done.add(file)
        elif not Path(record.archive).exists():  # a crash came first, and the file is archived under another name
            file.unlink()
        elif record.lost is None:
            await self._examine(record)
        else:
            await self._report(record, record.lost)

    async def _examine(self, record: ArchiveRecord) -> None:
        log = RaftLog(Path(record.archive))
        await asyncio.to_thread(log.advance)
        if record.position.diverged_at:  # first, because the hosts' reports may depend on it
            await self._resynchronize(record.database, log, was_read=False)
        reports = await read_peer_reports(self._cluster, record.database)
        if not any(one.is_leader for one in reports.values()):
            return
        diverged_at, is_related = _divergence(record, log, reports)
        lost = await self._lost_changes(record, diverged_at) if is_related else LostChanges()
        if diverged_at:
            await self._resynchronize(record.database, log, was_read=record.position.was_read)
        if lost.count or lost.is_partial:
            record = replace(record, lost=lost)
            record.write(self._layout)
            await self._report(record, lost)
        else:
            record.file(self._layout).unlink()

    async def _resynchronize(self, database: Database, log: RaftLog, *, was_read: bool) -> None:
        if not self._host.is_central:  # it may not write
            return
        async with self._connected(database) as client:
            if client.server is not None and client.server.cid == log.cid:
                await advance_past(client, database, log.end)
                if was_read:
                    await reload_clients(client, database)

    async def _lost_changes(self, record: ArchiveRecord, diverged_at: int) -> LostChanges:
        question = Question(database=record.database, archive=record.archive, diverged_at=diverged_at)
        if record.database is Database.OVENBIRD:
            question = await self._with_history(question)
        elif record.database is Database.SB or not diverged_at:  # ovn-northd and the chassis write SB again
            return LostChanges()
        argv, env = (sys.executable, "-P", "-m", Question.__module__), {"PYTHONPATH": os.pathsep.join(sys.path)}
        answer = await run(*argv, stdin=json.dumps(to_json(question)), env=env, timeout_s=EXAMINE_S)
        return from_json(LostChanges, json.loads(answer)) or LostChanges(is_partial=True)

    async def _with_history(self, question: Question) -> Question:
        async with self._connected(Database.OVENBIRD) as client:
            if client.schema.tables.get(history.TABLE) is None:
                return question
            txn = Transaction()
            txn.select(history.TABLE, columns=["revision"])
            txn.select(event_log.TABLE, where=[("kind", "==", event_log.CHANGE)], columns=["at_ms"])
            found = await client.transact(txn)
        revisions, requests = found.rows(0), found.rows(1)
        has_expired = len(requests) > event_log.MAX_CHANGE_EVENTS // 2
        return replace(
            question,
            kept=tuple(row.uuid for row in (*revisions, *requests)),
            oldest_revision=min((row["revision"] for row in revisions), default=0),
            oldest_request_ms=min(row["at_ms"] for row in requests) if has_expired else 0,
        )

    async def _report(self, record: ArchiveRecord, lost: LostChanges) -> None:
        name, database = self._host.name, record.database.short
        summary, now_s = lost.summary(database), time.time()
        loss = Loss(
            id=record.id, host=name, database=database, archive=record.archive, at_s=int(now_s), summary=summary
        )
        txn = Transaction("report lost changes")
        txn.wait(event_log.TABLE, where=[("text", "==", loss.text)], columns=["kind"], rows=[])
        txn.mutate("Cluster", "marks", "insert", {loss.mark: loss.to_text()}, where=[])
        event_log.append(txn, [event_log.system_event(CHANGES_LOST, name, loss.text, name, int(1000 * now_s))], ())
        is_recorded = True
        async with self._connected(Database.OVENBIRD) as client:
            try:
                await client.transact(txn)
            except WaitFailed:
                pass  # an earlier attempt has succeeded
            except PermissionDenied:  # this host is no longer central, so its host report carries the event
                is_recorded = False
        revisions = {key: names[:MAX_LOGGED] for key, names in islice(lost.revisions.items(), MAX_LOGGED)}
        names = {"revisions": revisions, "requests": lost.requests[:MAX_LOGGED], "rows": lost.rows[:MAX_LOGGED]}
        about = {"database": database, "archive": record.archive, "id": loss.id, "text": loss.text}
        _log.error(CHANGES_LOST, extra={**about, **names, "is_recorded": is_recorded})
        replace(record, is_reported=True).write(self._layout)

    @asynccontextmanager
    async def _connected(self, database: Database) -> AsyncIterator[Client]:
        async with Client(database.value, self._cluster.remotes(database), tls=tls_of(self._cluster)) as client:
            await client.wait_connected(timeout_s=CONNECT_TIMEOUT_S)
            yield client


def _divergence(record: ArchiveRecord, log: RaftLog, reports: Reports) -> tuple[int, bool]:
    """Return the first index at which an archive differs from the cluster, or 0, and whether they can be compared."""
    leader = max((one for one in reports.values() if one.is_leader), key=lambda one: one.term or 0)
    found = [record.position.diverged_at, log.replaced_at]
    if leader.cid == log.cid:
        own = merged(read_lineage(record.position.lineage if record.position.sid == log.sid else ""), log.lineage)
        found.append(first_difference(own, read_lineage(leader.lineage)))
    elif 0 < (index := recovered_at(reports, log.cid)) < log.committed:
        found.append(index + 1)
    diverged_at = min(filter(None, found), default=0)
    is_related = any(log.cid == one.cid or log.cid in (one.replaced or ()) for one in reports.values())
    return diverged_at, is_related or bool(diverged_at)
